// Opens a storage engine in a directory, and serves requests on standard input and output, as JSON lines.
//
// Replace engine with calls to your own. If anything fails, including your engine's integrity check, exit with a message.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"os"
	"path/filepath"
)

// A toy: a log with one checksummed line for each element.
type engine struct {
	log      *os.File
	elements []int64
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func record(element int64) []byte {
	return fmt.Appendf(nil, "%d %d\n", element, crc32.ChecksumIEEE(fmt.Append(nil, element)))
}

func open(directory string) *engine {
	file, err := os.OpenFile(filepath.Join(directory, "log"), os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o644)
	check(err)
	contents, err := io.ReadAll(file)
	check(err)
	elements, length := []int64{}, 0
	for _, line := range bytes.SplitAfter(contents, []byte("\n")) {
		var element int64
		if _, err := fmt.Sscan(string(line), &element); err != nil || !bytes.Equal(line, record(element)) {
			break
		}
		elements, length = append(elements, element), length+len(line)
	}
	parent, err := os.Open(directory)
	check(err)
	// Remove any of the next three lines, and the crash test fails.
	check(file.Truncate(int64(length)))
	check(file.Sync())
	check(parent.Sync())
	check(parent.Close())
	return &engine{file, elements}
}

func (e *engine) add(element int64) {
	_, err := e.log.Write(record(element))
	check(err)
	check(e.log.Sync())
	e.elements = append(e.elements, element)
}

func main() {
	store := open(os.Args[1])
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var request struct {
			Src, Dest string
			Body      struct {
				Type    string
				Element int64
				ID      int64 `json:"msg_id"`
			}
		}
		check(input.Decode(&request))
		body := map[string]any{"type": request.Body.Type + "_ok", "in_reply_to": request.Body.ID}
		switch request.Body.Type {
		case "init":
		case "add":
			store.add(request.Body.Element)
		case "read":
			body["value"] = store.elements
		default:
			body["type"], body["code"], body["text"] = "error", 10, "not supported"
		}
		check(json.NewEncoder(os.Stdout).Encode(map[string]any{"src": request.Dest, "dest": request.Src, "body": body}))
	}
}
