// Prints the operations of the workload `custom`, one JSON object on each line. Tribunal distributes them to its clients.
package main

import (
	"encoding/json"
	"fmt"
	"math/rand"
	"os"
	"strconv"
)

func main() {
	seed, _ := strconv.ParseUint(os.Args[1], 10, 64)
	count, _ := strconv.Atoi(os.Args[2])
	rng := rand.New(rand.NewSource(int64(seed)))
	output := json.NewEncoder(os.Stdout)
	for number := 1; number <= count; number++ {
		key := fmt.Sprint("k", rng.Intn(3))
		if rng.Intn(2) == 0 {
			output.Encode(map[string]any{"type": "write", "key": key, "value": number})
		} else {
			output.Encode(map[string]any{"type": "read", "key": key})
		}
	}
}
