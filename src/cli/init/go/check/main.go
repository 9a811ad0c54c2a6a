// Checks that every read returns a value that was written to its key. Reads one operation on each line.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
)

type entry struct {
	Key   string
	Value int64
}

type operation struct {
	ID            int
	Type, Outcome string
	Input, Output entry
}

func main() {
	written := map[entry]bool{}
	var reads []operation
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var op operation
		if err := input.Decode(&op); err != nil {
			log.Fatal(err)
		}
		// A write whose outcome is "info" may have taken effect.
		if op.Type == "write" && op.Outcome != "fail" {
			written[op.Input] = true
		} else if op.Type == "read" && op.Outcome == "ok" {
			reads = append(reads, op)
		}
	}
	output := json.NewEncoder(os.Stdout)
	for _, read := range reads {
		if seen := (entry{read.Input.Key, read.Output.Value}); !written[seen] {
			message := fmt.Sprintf("A read of %s returned %d, which was never written.", seen.Key, seen.Value)
			output.Encode(map[string]any{"message": message, "operations": []int{read.ID}})
		}
	}
	output.Encode(map[string]any{"checked": len(reads)})
}
