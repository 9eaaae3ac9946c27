// Waits for go-zookeeper's lock, and holds it until stdin ends: see turns.rs. Argument: the server.
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/go-zookeeper/zk"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	conn, _, err := zk.Connect(os.Args[1:2], time.Minute)
	check(err)
	defer conn.Close()
	lock := zk.NewLock(conn, "/locks/job", zk.WorldACL(zk.PermAll))
	check(lock.Lock())
	fmt.Println("held")
	_, err = io.Copy(io.Discard, os.Stdin)
	check(err)
	check(lock.Unlock())
}
