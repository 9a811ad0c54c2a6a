package recorder

import (
	"encoding/json"
	"os"
	"sync"
	"time"
)

// Recorder writes a history for `tribunal check`. Share one instance between all goroutines.
type Recorder struct {
	lock           sync.Mutex
	output         *json.Encoder
	seq, processes int
	began          time.Time
}

func New(path string) (*Recorder, error) {
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	recorder := &Recorder{output: json.NewEncoder(file), began: time.Now()}
	return recorder, recorder.output.Encode(map[string]any{"format": "tribunal-history", "version": 4})
}

func (r *Recorder) write(event map[string]any) {
	r.lock.Lock() // the checker uses the order of the lines
	defer r.lock.Unlock()
	event["seq"], event["time_ns"] = r.seq, time.Since(r.began).Nanoseconds()
	r.seq++
	r.output.Encode(event)
}

// Call calls send, records its start and its end, and returns its result.
func (r *Recorder) Call(node, function string, input any, send func() (any, error)) (any, error) {
	r.lock.Lock()
	process := r.processes
	r.processes++
	r.lock.Unlock()
	r.write(map[string]any{"type": "invoke", "process": process, "node": node, "function": function, "input": input})
	output, err := send()
	if err != nil { // the operation may still take effect
		r.write(map[string]any{"type": "info", "process": process, "cause": map[string]any{"code": "unknown", "text": err.Error()}})
		return nil, err
	}
	r.write(map[string]any{"type": "ok", "process": process, "output": output})
	return output, nil
}
