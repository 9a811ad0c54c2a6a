// One goroutine spins while it holds a lock, and another waits for that lock. The program catches SIGQUIT.
package main

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
)

var (
	lock  sync.Mutex
	turns int
)

//go:noinline
func spin() {
	for {
		turns++
	}
}

// The compiler inlines this.
func acquire() { lock.Lock() }

func main() {
	quit := make(chan os.Signal, 1)
	signal.Notify(quit, syscall.SIGQUIT)
	lock.Lock()
	go spin()
	go func() { acquire() }()
	<-quit
}
