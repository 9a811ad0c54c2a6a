// A toy store. The node n1 keeps the data and syncs each write to a file; the others forward to it.
//
// A request is a line: `read KEY`, `write KEY VALUE` or `cas KEY FROM TO`. The response is a line too: `ok`, `ok VALUE`,
// `none` for a key without a value, `differs`, `refused` if nothing was done, or `unknown`.
package main

import (
	"bufio"
	"fmt"
	"log"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"
)

var (
	lock   sync.Mutex
	values = map[string]string{}
	file   *os.File
)

func write(key, value string) string {
	if _, err := fmt.Fprintf(file, "%s %s\n", key, value); err != nil {
		log.Fatal(err)
	}
	if err := file.Sync(); err != nil {
		log.Fatal(err)
	}
	values[key] = value
	return "ok"
}

func execute(line string) string {
	words := strings.Fields(line)
	lock.Lock()
	defer lock.Unlock()
	value, found := values[words[1]]
	switch {
	case words[0] == "write":
		return write(words[1], words[2])
	case !found:
		return "none"
	case words[0] == "read":
		return "ok " + value
	case value == words[2]:
		return write(words[1], words[3])
	}
	return "differs"
}

// upstream is a node's connection to n1.
type upstream struct {
	first string
	conn  net.Conn
}

func (up *upstream) forward(line string) string {
	if up.conn == nil {
		conn, err := net.DialTimeout("tcp", up.first, 700*time.Millisecond)
		if err != nil {
			return "refused"
		}
		up.conn = conn
	}
	up.conn.SetDeadline(time.Now().Add(700 * time.Millisecond))
	fmt.Fprintln(up.conn, line)
	answer, err := bufio.NewReader(up.conn).ReadString('\n')
	if err != nil {
		up.conn.Close()
		up.conn = nil
		return "unknown"
	}
	return strings.TrimSpace(answer)
}

func serve(address string, answer func() func(string) string) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		log.Fatal(err)
	}
	for {
		conn, err := listener.Accept()
		if err != nil {
			log.Fatal(err)
		}
		go func(answer func(string) string) {
			defer conn.Close()
			for lines := bufio.NewScanner(conn); lines.Scan(); {
				fmt.Fprintln(conn, answer(lines.Text()))
			}
		}(answer())
	}
}

func main() {
	name, client, peer, first, data := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	if name != "n1" {
		serve(client, func() func(string) string { return (&upstream{first: first}).forward })
	}
	path := filepath.Join(data, "log")
	written, _ := os.ReadFile(path)
	// A power failure may damage the last line.
	written = regexp.MustCompile(`^([!-~]+ [!-~]+\n)*`).Find(written)
	for _, line := range strings.SplitAfter(string(written), "\n") {
		if words := strings.Fields(line); strings.HasSuffix(line, "\n") {
			values[words[0]] = words[1]
		}
	}
	var err error
	if file, err = os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600); err != nil {
		log.Fatal(err)
	}
	if err = file.Truncate(int64(len(written))); err != nil {
		log.Fatal(err)
	}
	// Neither a new file nor what a killed process wrote is durable yet.
	for _, unsynced := range []string{path, data} {
		if opened, err := os.Open(unsynced); err != nil || opened.Sync() != nil {
			log.Fatal("cannot sync ", unsynced)
		}
	}
	own := func() func(string) string { return execute }
	go serve(peer, own)
	serve(client, own)
}
