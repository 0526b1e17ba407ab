// go-redis.
//
//	go-redis WAY KEY HOST:PORT…
//	go-redis ROLE KEY HOST:PORT
//	go-redis version
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

// Between two numbers: many of these programs share a machine.
const pause = 10 * time.Millisecond

var user, password = os.Getenv("APP_USER"), os.Getenv("APP_PASSWORD")

// again runs a command until it is answered.
func again(what string, run func(context.Context) (int64, error)) int64 {
	for {
		value, err := run(context.Background())
		if err == nil {
			return value
		}
		fmt.Fprintf(os.Stderr, "%s: %v\n", what, err)
		time.Sleep(50 * time.Millisecond)
	}
}

func main() {
	if os.Args[1] == "version" {
		fmt.Println(redis.Version())
		return
	}
	way, key, nodes := os.Args[1], os.Args[2], os.Args[3:]
	if way == "subscriber" || way == "transactions" {
		runRole(way, key, nodes[0])
		return
	}
	var writer, reader redis.Cmdable
	if way == "one" {
		writer = redis.NewClient(&redis.Options{Addr: nodes[0], Username: user, Password: password, MaxRetries: 10})
		reader = writer
	} else if way == "cluster" {
		writer = redis.NewClusterClient(&redis.ClusterOptions{Addrs: nodes, Username: user, Password: password})
		reader = redis.NewClusterClient(&redis.ClusterOptions{Addrs: nodes, Username: user, Password: password, ReadOnly: true})
	} else {
		through := func(replica bool) *redis.Client {
			return redis.NewFailoverClient(&redis.FailoverOptions{
				MasterName: "mymaster", SentinelAddrs: nodes, ReplicaOnly: replica, MaxRetries: 10,
				Username: user, Password: password,
			})
		}
		writer, reader = through(false), through(true)
	}
	for number := int64(1); ; number++ {
		again("a write", func(ctx context.Context) (int64, error) { return writer.SAdd(ctx, key, number).Result() })
		counted := again("a read", func(ctx context.Context) (int64, error) { return reader.SCard(ctx, key).Result() })
		if counted != number {
			fmt.Fprintf(os.Stderr, "%d were acknowledged, and %d are read\n", number, counted)
			os.Exit(1)
		}
		fmt.Println(number)
		time.Sleep(pause)
	}
}
