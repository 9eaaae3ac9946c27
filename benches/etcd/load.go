// A closed loop of puts or serializable gets through etcd's own client, for the rows etcd-* of versus.
//
// It prints three lines: "begin" and "end" around the measured period, so that versus can read the servers' CPU time, and
// then the number of operations, followed by the p50, p99, p99.9 and largest latency in nanoseconds. Any error ends it.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var (
	hosts       = flag.String("hosts", "", "client addresses, separated by commas")
	gets        = flag.Bool("gets", false, "send gets instead of puts")
	connections = flag.Int("connections", 64, "connections, spread over the hosts")
	inFlight    = flag.Int("in-flight", 16, "requests in flight on each connection")
	keys        = flag.Int("keys", 1000, "number of keys")
	valueBytes  = flag.Int("value", 100, "bytes of each value")
	warmup      = flag.Duration("warmup", 0, "load before the measured period")
	duration    = flag.Duration("duration", time.Second, "the measured period")
)

// The replies after the measured period. They count in the latencies, but not in the rate.
var lateReplies atomic.Int64

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

// The same name as loadgen's znode.
func key(number int) string {
	return fmt.Sprintf("/loadgen/keys/k%09d", number)
}

// Writes every key, and discards the revisions of earlier loads, so that each load starts with the same store.
func prepare(ctx context.Context, clients []*clientv3.Client, value string) {
	var puts sync.WaitGroup
	for number := range *keys {
		puts.Go(func() { must(clients[number%len(clients)].Put(ctx, key(number), value)) })
	}
	puts.Wait()
	revision := must(clients[0].Get(ctx, key(0))).Header.Revision
	must(clients[0].Compact(ctx, revision, clientv3.WithCompactPhysical()))
	// A linearizable get waits until the client's server has all keys.
	for _, client := range clients {
		must(client.Get(ctx, key(0)))
	}
}

// Sends one request at a time. Returns the latencies of the replies that arrive after begin, however late.
func send(ctx context.Context, client *clientv3.Client, value string, begin, end time.Time) (latencies []time.Duration) {
	for sent := time.Now(); sent.Before(end); {
		name := key(rand.IntN(*keys))
		if !*gets {
			must(client.Put(ctx, name, value))
		} else if must(client.Get(ctx, name, clientv3.WithSerializable())).Count != 1 {
			log.Fatalf("%s is missing", name)
		}
		answered := time.Now()
		if answered.After(begin) {
			latencies = append(latencies, answered.Sub(sent))
		}
		if answered.After(end) {
			lateReplies.Add(1)
		}
		sent = answered
	}
	return latencies
}

func main() {
	flag.Parse()
	// The client shares the CPUs with the servers, so it trades memory for fewer collections.
	debug.SetGCPercent(800)
	// A deadline in the context would cost the servers a timer for each request.
	ctx := context.Background()
	time.AfterFunc(*warmup+*duration+2*time.Minute, func() { log.Fatal("etcd does not answer") })
	addresses, value := strings.Split(*hosts, ","), strings.Repeat(".", *valueBytes)
	clients := make([]*clientv3.Client, *connections)
	for index := range clients {
		clients[index] = must(clientv3.NewFromURL(addresses[index%len(addresses)]))
	}
	prepare(ctx, clients, value)

	begin := time.Now().Add(*warmup)
	end := begin.Add(*duration)
	latencies := make([][]time.Duration, *connections**inFlight)
	var senders sync.WaitGroup
	for index := range latencies {
		senders.Go(func() { latencies[index] = send(ctx, clients[index%len(clients)], value, begin, end) })
	}
	time.Sleep(time.Until(begin))
	fmt.Println("begin")
	time.Sleep(time.Until(end))
	fmt.Println("end")
	senders.Wait()

	all := slices.Concat(latencies...)
	inTime := len(all) - int(lateReplies.Load())
	if inTime <= 0 {
		log.Fatal("no reply arrived in the measured period")
	}
	slices.Sort(all)
	at := func(perMille int) int64 { return all[(len(all)-1)*perMille/1000].Nanoseconds() }
	fmt.Println(inTime, at(500), at(990), at(999), at(1000))
}
