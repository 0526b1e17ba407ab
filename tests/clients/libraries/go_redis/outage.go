// The roles of ../outages.py. go-redis renews subscriptions, and keeps one connection from WATCH to EXEC.

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

// After WATCH, so that an outage is likely to begin there, and after an error.
const outagePause = 200 * time.Millisecond

func runRole(role, key, address string) {
	fmt.Println("loaded")
	bufio.NewScanner(os.Stdin).Scan()
	ctx := context.Background()
	client := redis.NewClient(&redis.Options{Addr: address, Username: user, Password: password, MaxRetries: 10})
	if role == "subscriber" {
		for message := range client.Subscribe(ctx, key).Channel() {
			fmt.Println("received", message.Payload)
		}
		return
	}
	for number := 1; ; number++ {
		report(pair(ctx, client, key, number))
		report(conflict(ctx, client, key, number))
	}
}

func report(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		time.Sleep(outagePause)
	}
}

func pair(ctx context.Context, client *redis.Client, key string, number int) error {
	_, err := client.TxPipelined(ctx, func(pipe redis.Pipeliner) error {
		pipe.SAdd(ctx, key+":first", number)
		pipe.SAdd(ctx, key+":second", number)
		return nil
	})
	if err == nil {
		fmt.Println("committed", number)
	}
	return err
}

func conflict(ctx context.Context, client *redis.Client, key string, number int) error {
	err := client.Watch(ctx, func(tx *redis.Tx) error {
		time.Sleep(outagePause)
		if err := tx.Incr(ctx, key+":watched").Err(); err != nil {
			return err
		}
		_, err := tx.TxPipelined(ctx, func(pipe redis.Pipeliner) error {
			pipe.SAdd(ctx, key+":unguarded", number)
			return nil
		})
		return err
	}, key+":watched")
	if errors.Is(err, redis.TxFailedErr) {
		fmt.Println("aborted", number)
		return nil
	}
	return err
}
