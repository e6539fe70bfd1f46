// Keeps 64 calls of etcd's Go client in flight, and prints their number, the seconds, and the p50 and p99 in ms.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"sort"
	"strings"
	"time"

	"go.etcd.io/etcd/clientv3"
	"google.golang.org/grpc/metadata"
)

const inFlight = 64

var (
	endpoint    = flag.String("endpoint", "", "the server to call")
	kind        = flag.String("kind", "put", "put, get or update")
	duration    = flag.Duration("duration", time.Second, "the duration of the load")
	hasDeadline = flag.Bool("deadline", false, "give each call a deadline")
	hasTrace    = flag.Bool("trace", false, "give each call a new traceparent header")
	user        = flag.String("user", "", "log in with this name, which is also the password")
	value       = strings.Repeat("v", 200)
)

func call(client *clientv3.Client, key string) (err error) {
	ctx := context.Background()
	if *hasDeadline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
	}
	if *hasTrace {
		parent := fmt.Sprintf("00-%016x%016x-%016x-00", rand.Uint64(), rand.Uint64(), rand.Uint64())
		ctx = metadata.AppendToOutgoingContext(ctx, "traceparent", parent)
	}
	switch *kind {
	case "put":
		_, err = client.Put(ctx, key, value)
	case "get":
		_, err = client.Get(ctx, key)
	default: // as Kubernetes sends it, but with a comparison that always succeeds
		holds := clientv3.Compare(clientv3.ModRevision(key), "<", 1<<60)
		_, err = client.Txn(ctx).If(holds).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
	}
	return err
}

// repeat calls until the end, and returns the latencies in ms. A failed call ends the program.
func repeat(client *clientv3.Client, key string, end time.Time) (latencies []float64) {
	for began := time.Now(); began.Before(end); began = time.Now() {
		if err := call(client, key); err != nil {
			log.Fatal(err)
		}
		latencies = append(latencies, time.Since(began).Seconds()*1000)
	}
	return latencies
}

func main() {
	flag.Parse()
	rand.Seed(time.Now().UnixNano())
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{*endpoint}, Username: *user, Password: *user})
	if err != nil {
		log.Fatal(err)
	}
	began, results := time.Now(), make(chan []float64)
	for worker := 0; worker < inFlight; worker++ {
		go func(key string) { results <- repeat(client, key, began.Add(*duration)) }(fmt.Sprint("bench/", worker))
	}
	var all []float64
	for worker := 0; worker < inFlight; worker++ {
		all = append(all, <-results...)
	}
	seconds := time.Since(began).Seconds()
	sort.Float64s(all)
	fmt.Println(len(all), seconds, all[len(all)/2], all[len(all)*99/100])
}
