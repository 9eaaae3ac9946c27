// The tour of ../mod.rs with go-zookeeper, which pipelines the requests of several goroutines.
package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"log"
	"net"
	"os"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
)

func check(holds bool, details ...any) {
	if !holds {
		log.Panic(details...)
	}
}

func must[T any](value T, err error) T {
	check(err == nil, err)
	return value
}

func dial(network, address string, timeout time.Duration) (net.Conn, error) {
	if os.Args[2] != "tls" {
		return net.DialTimeout(network, address, timeout)
	}
	own := must(tls.LoadX509KeyPair("client.crt", "client.key"))
	config := tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{own}}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile("ca.pem")))
	return tls.Dial(network, address, &config)
}

func awaitChange(conn *zk.Conn, change func()) {
	_, _, events, err := conn.GetW("/watched")
	check(err == nil, err)
	change()
	select {
	case event := <-events:
		check(event.Type == zk.EventNodeDataChanged, event)
	case <-time.After(25 * time.Second):
		log.Panic("no event")
	}
}

func concurrently(count int, work func()) {
	var group sync.WaitGroup
	for range count {
		group.Go(work)
	}
	group.Wait()
}

func main() {
	conn, _, err := zk.Connect(os.Args[1:2], 30*time.Second, zk.WithDialer(dial))
	check(err == nil, err)
	for version := range int32(20) {
		awaitChange(conn, func() { must(conn.Set("/watched", nil, version)) })
	}
	concurrently(200, func() {
		written := must(conn.Set("/pipelined", nil, -1))
		_, read, err := conn.Get("/pipelined")
		check(err == nil && read.Version >= written.Version, err, read, written)
	})
	concurrently(5, func() {
		data, _, err := conn.Get("/large")
		check(bytes.Equal(data, bytes.Repeat([]byte{7}, 900_000)), err, len(data))
	})
	awaitChange(conn, func() {
		must(conn.Create("/ready", nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll)))
		must(os.Create("ready"))
	})
	err = conn.Delete("/ready", 0)
	check(err == nil, err)
	conn.Close()
}
