// A client for one node. It exchanges Maelstrom's messages with Tribunal on standard input and output.
//
// Choose the error codes with care. Error 11 means that the request had no effect and never will, and error 0 that the
// outcome is unknown. If in doubt, use 0, because a wrong 11 causes false violations.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"time"
)

type body = map[string]any

type message struct {
	Src  string `json:"src"`
	Dest string `json:"dest"`
	Body body   `json:"body"`
}

var store net.Conn

// ask sends a line to the store and returns its response.
func ask(words ...any) string {
	if store == nil {
		conn, err := net.DialTimeout("tcp", os.Args[1], 900*time.Millisecond)
		if err != nil {
			return "refused"
		}
		store = conn
	}
	store.SetDeadline(time.Now().Add(900 * time.Millisecond))
	fmt.Fprintln(store, words...)
	answer, err := bufio.NewReader(store).ReadString('\n')
	if err != nil {
		store.Close()
		store = nil
		return "unknown"
	}
	return strings.TrimSpace(answer)
}

func answer(request body) body {
	kind := request["type"].(string)
	said := ""
	switch kind {
	case "init":
		return body{"type": "init_ok"}
	case "read":
		said = ask("read", request["key"])
	case "write":
		said = ask("write", request["key"], request["value"])
	case "cas":
		said = ask("cas", request["key"], request["from"], request["to"])
	default:
		return body{"type": "error", "code": 10, "text": kind + " is not supported"}
	}
	if value, ok := strings.CutPrefix(said, "ok"); ok {
		reply := body{"type": kind + "_ok"}
		if kind == "read" {
			reply["value"], _ = strconv.Atoi(strings.TrimSpace(value))
		}
		return reply
	}
	codes := map[string]int{"none": 20, "differs": 22, "refused": 11}
	return body{"type": "error", "code": codes[said], "text": said}
}

func main() {
	output := json.NewEncoder(os.Stdout)
	for input := json.NewDecoder(os.Stdin); ; {
		// Numbers stay as they were written.
		input.UseNumber()
		var request message
		if err := input.Decode(&request); err != nil {
			return
		}
		reply := answer(request.Body)
		reply["in_reply_to"] = request.Body["msg_id"]
		output.Encode(message{request.Dest, request.Src, reply})
	}
}
