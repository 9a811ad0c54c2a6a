// The workload `set` on an embedded engine: engine DATA NAME.
package main

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"log"
	"os"

	"github.com/cockroachdb/pebble/v2"
	"github.com/dgraph-io/badger/v4"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	bolt "go.etcd.io/bbolt"
)

type engine struct {
	put  func(key, value []byte) error
	scan func(visit func(key, value []byte)) error
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// Some values are large, so that a short run has flushes and compactions.
func valueOf(element uint64) []byte {
	return bytes.Repeat([]byte{byte(element)}, []int{20, 700, 3000, 9000}[element%23/7])
}

func openBolt(data string) engine {
	db, name := must(bolt.Open(data+"/db", 0o600, nil)), []byte("set")
	check(db.View(func(tx *bolt.Tx) error { return <-tx.Check() }))
	return engine{
		func(key, value []byte) error {
			return db.Update(func(tx *bolt.Tx) error { return must(tx.CreateBucketIfNotExists(name)).Put(key, value) })
		},
		func(visit func(key, value []byte)) error {
			return db.View(func(tx *bolt.Tx) error {
				if tx.Bucket(name) == nil {
					return nil
				}
				return tx.Bucket(name).ForEach(func(key, value []byte) error { visit(key, value); return nil })
			})
		},
	}
}

func openPebble(data string) engine {
	db := must(pebble.Open(data, &pebble.Options{MemTableSize: 128 << 10, MaxManifestFileSize: 1}))
	return engine{
		func(key, value []byte) error { return db.Set(key, value, pebble.Sync) },
		func(visit func(key, value []byte)) error {
			entries := must(db.NewIter(nil))
			for entries.First(); entries.Valid(); entries.Next() {
				visit(entries.Key(), entries.Value())
			}
			return entries.Close()
		},
	}
}

func openBadger(data string) engine {
	options := badger.DefaultOptions(data).WithSyncWrites(true).WithLoggingLevel(badger.ERROR)
	db := must(badger.Open(options.WithMemTableSize(1 << 20).WithValueThreshold(4096).WithValueLogFileSize(1 << 20)))
	return engine{
		func(key, value []byte) error {
			return db.Update(func(txn *badger.Txn) error { return txn.Set(key, value) })
		},
		func(visit func(key, value []byte)) error {
			return db.View(func(txn *badger.Txn) error {
				entries := txn.NewIterator(badger.IteratorOptions{})
				defer entries.Close()
				for entries.Rewind(); entries.Valid(); entries.Next() {
					visit(entries.Item().Key(), must(entries.Item().ValueCopy(nil)))
				}
				return nil
			})
		},
	}
}

func openLevel(data string) engine {
	db := must(leveldb.OpenFile(data, &opt.Options{WriteBuffer: 128 << 10}))
	return engine{
		func(key, value []byte) error { return db.Put(key, value, &opt.WriteOptions{Sync: true}) },
		func(visit func(key, value []byte)) error {
			entries := db.NewIterator(nil, nil)
			defer entries.Release()
			for entries.Next() {
				visit(entries.Key(), entries.Value())
			}
			return entries.Error()
		},
	}
}

func main() {
	engines := map[string]func(string) engine{
		"bbolt": openBolt, "pebble": openPebble, "badger": openBadger, "goleveldb": openLevel,
	}
	db := engines[os.Args[2]](os.Args[1])
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var request struct {
			Src, Dest string
			Body      struct {
				Type    string
				Element uint64
				ID      int `json:"msg_id"`
			}
		}
		check(input.Decode(&request))
		body := map[string]any{"type": request.Body.Type + "_ok", "in_reply_to": request.Body.ID}
		switch element := request.Body.Element; request.Body.Type {
		case "add":
			check(db.put(binary.BigEndian.AppendUint64(nil, element), valueOf(element)))
		case "read":
			elements := []uint64{}
			check(db.scan(func(key, value []byte) {
				element := binary.BigEndian.Uint64(key)
				if !bytes.Equal(value, valueOf(element)) {
					log.Fatalf("the value of %d is corrupt", element)
				}
				elements = append(elements, element)
			}))
			body["value"] = elements
		}
		check(json.NewEncoder(os.Stdout).Encode(map[string]any{"src": request.Dest, "dest": request.Src, "body": body}))
	}
}
