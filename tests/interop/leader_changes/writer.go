// Writes versions of an ephemeral znode all the time, and reports the errors that it has seen: see mod.rs.
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
)

const (
	deadline        = 30 * time.Second
	writesPerReport = 20
)

var errorCount atomic.Int64

func note(problem any) {
	log.Printf("Go: %v", problem)
	errorCount.Add(1)
}

// Each write expects the version of the one before, so a lost or repeated write is an error.
func write(conn *zk.Conn, longest *atomic.Int64, written chan<- struct{}) {
	version, last := int32(0), time.Now()
	for {
		// Sleeps to pace the writes, which must not starve the election of CPU.
		time.Sleep(2 * time.Millisecond)
		stat, err := conn.Set("/go", nil, version)
		if err != nil {
			note(err)
			version = -1
			continue
		}
		if pause := time.Since(last).Milliseconds(); pause > longest.Load() {
			longest.Store(pause)
		}
		version, last = stat.Version, time.Now()
		select {
		case written <- struct{}{}:
		default:
		}
	}
}

func main() {
	conn, _, err := zk.Connect(os.Args[1:], 8*time.Second, zk.WithEventCallback(func(event zk.Event) {
		if event.State == zk.StateDisconnected || event.State == zk.StateExpired {
			note(event)
		}
	}))
	if err != nil {
		log.Fatal(err)
	}
	if _, err := conn.Create("/go", nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll)); err != nil {
		log.Fatal(err)
	}
	var longest atomic.Int64
	written := make(chan struct{})
	go write(conn, &longest, written)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		for range writesPerReport {
			select {
			case <-written:
			case <-time.After(deadline):
				log.Fatal("Go: no write succeeds")
			}
		}
		fmt.Println(errorCount.Load(), longest.Swap(0))
	}
}
