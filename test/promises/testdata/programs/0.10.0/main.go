// This program was written for package client of 0.10.0. Do not adapt it to changes.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/kvorum/kvorum/client"
)

// The program works on the queue that has its machine's name. It fails the first attempt of each job, and copies the job to
// the queue "done" in the second one.
func main() {
	c, err := client.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(c.Work(context.Background(), os.Args[1], func(ctx context.Context, job client.Job) error {
		if job.Attempt == 1 {
			return errors.New("first attempt")
		}
		if _, err := c.Enqueue(ctx, "done", job.Body, &client.EnqueueOptions{IdempotencyKey: string(job.Body)}); err != nil {
			return err
		}
		fmt.Printf("job: %s in attempt %d\n", job.Body, job.Attempt)
		return nil
	}, nil))
}
