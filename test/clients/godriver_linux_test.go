//go:build process

package clients

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
)

// driveArgument makes the test binary the driver of package client, which saves building another program.
const driveArgument = "drive"

func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == driveArgument {
		drive(os.Args[2], os.Args[3])
		return
	}
	m.Run()
}

var errConflict = errors.New("the comparison has failed")

// A goDriver implements the commands of a driver as a Go program would.
type goDriver struct {
	*client.Client

	instances sync.Map // each registration, by SERVICE/ID
	healths   sync.Map // the state of each service's health check

	held     sync.Map // the context of each lock or job, by the name of the lock or queue
	finished sync.Map // a channel that ends the block of each lock
}

func drive(endpoint, user string) {
	log.SetFlags(0)
	cfg := client.Config{Endpoints: []string{endpoint}}
	cfg.Username, cfg.Password, _ = strings.Cut(user, ":")
	c, err := client.New(cfg)
	if err != nil {
		log.Fatal(err)
	}
	d := &goDriver{Client: c}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Split(lines.Text(), " ")
		for i, word := range words {
			words[i], _ = url.PathUnescape(word) // the test has escaped it
		}
		go func() {
			if result, err := d.run(context.Background(), words[1], words[2:]); err != nil {
				fmt.Printf("#%s %s %q\n", words[0], kindOf(err), err)
			} else {
				fmt.Printf("#%s ok %v\n", words[0], result)
			}
		}()
	}
}

// kindOf cannot tell an invalid argument from a rejection, because the package has no types for them.
func kindOf(err error) string {
	switch {
	case errors.Is(err, client.ErrLocked), errors.Is(err, context.DeadlineExceeded):
		return "busy"
	case errors.Is(err, errConflict):
		return "conflict"
	case errors.Is(err, client.ErrJobTaken):
		return "rejected"
	case errors.Is(err, client.ErrClosed):
		return "closed"
	case errors.Is(err, client.ErrLost):
		return "lost"
	}
	return "invalid"
}

func (d *goDriver) run(ctx context.Context, verb string, args []string) (any, error) {
	switch verb {
	case "follow":
		return nil, d.follow(ctx, args[0], args[1], args[4:])
	case "folder":
		return d.readFolder(ctx, args[0])
	case "subscribe":
		return nil, d.subscribe(ctx, args[0])
	case "register":
		_, err := d.Register(ctx, args[0], client.Instance{ID: args[1], Addr: args[2], Tags: args[3:]}, nil)
		return nil, err
	case "resolve":
		all, err := d.Resolve(ctx, args[0], args[1:]...)
		var addresses []string
		for _, in := range all {
			addresses = append(addresses, in.Addr)
		}
		return strings.Join(addresses, " "), err
	case "instance":
		return nil, d.register(ctx, args[0], client.Instance{ID: args[1], Addr: args[2]}, args[3], args[4], args[5:])
	case "health":
		d.healths.Store(args[0], args[1])
		return nil, nil
	case "withdraw":
		r, _ := d.instances.Load(args[0] + "/" + args[1])
		return nil, r.(*client.Registration).Close()
	case "work":
		o := client.WorkOptions{TTL: seconds(args[1])}
		if len(args) > 3 {
			o.Timeout, o.FinishWait = seconds(args[3]), seconds(args[4])
		}
		return nil, d.work(ctx, args[0], &o)
	case "job":
		attempts, _ := strconv.Atoi(args[2]) // the test writes valid numbers
		return d.Enqueue(ctx, args[0], []byte("job"), &client.EnqueueOptions{Delay: seconds(args[1]), Attempts: attempts, IdempotencyKey: args[3]})
	case "cancel-job":
		id, _ := strconv.ParseInt(args[1], 10, 64) // the test writes valid numbers
		return d.CancelJob(ctx, args[0], id)
	case "lock":
		return nil, d.lock(ctx, args[0], "", seconds(args[1]), args[2], args[3])
	case "campaign":
		return nil, d.lock(ctx, args[0], args[3], seconds(args[1]), args[2], "hold")
	case "leader":
		value, err := d.Leader(ctx, args[0])
		if errors.Is(err, client.ErrNoLeader) {
			return "none", nil
		}
		return value, err
	case "once":
		return nil, d.once(ctx, args[0], seconds(args[1]), args[2])
	case "finish":
		finished, _ := d.finished.Load(args[0])
		close(finished.(chan struct{}))
		return nil, nil
	case "check":
		held, _ := d.held.Load(args[0])
		return nil, context.Cause(held.(context.Context))
	case "entry":
		r, err := d.Get(ctx, args[0])
		if err != nil || len(r.Kvs) == 0 {
			return "none", err
		}
		return fmt.Sprintf("%s %d", r.Kvs[0].Value, r.Kvs[0].ModRevision), nil
	case "put":
		return d.swap(ctx, args[2], clientv3.OpPut(args[0], args[1]))
	case "delete":
		return d.swap(ctx, args[1], clientv3.OpDelete(args[0]))
	case "many":
		count, _ := strconv.Atoi(args[1]) // the test writes valid numbers
		jobs := make([]client.NewJob, count)
		for i := range jobs {
			jobs[i].Body = fmt.Append(nil, i+1)
		}
		jobs[0].IdempotencyKey, jobs[1].IdempotencyKey = "a", "a"
		jobs[count-1].Attempts, _ = strconv.Atoi(args[2])
		results, err := d.EnqueueAll(ctx, args[0], jobs)
		if err != nil {
			return nil, err
		}
		return results[1].Status + " " + results[count-1].Status, nil
	case "close":
		return nil, d.Close()
	}
	panic("unknown command " + verb)
}

func (d *goDriver) register(ctx context.Context, service string, in client.Instance, weight, style string, meta []string) error {
	in.Weight, _ = strconv.Atoi(weight) // the test writes valid numbers
	in.Meta = map[string]string{}
	for pair := range slices.Chunk(meta, 2) {
		in.Meta[pair[0]] = pair[1]
	}
	var o client.RegisterOptions
	if style != "none" {
		o.Health = func(context.Context) error {
			for ; ; time.Sleep(50 * time.Millisecond) {
				if state, _ := d.healths.Load(service); state != "hang" {
					return map[any]error{"false": errors.New(returnedFalse), "throw": errors.New("the disk\nis full")}[state]
				}
			}
		}
	}
	r, err := d.Register(ctx, service, in, &o)
	d.instances.Store(service+"/"+in.ID, r)
	return err
}

func seconds(text string) time.Duration {
	d, _ := time.ParseDuration(text + "s") // an empty text is 0
	return d
}

func (d *goDriver) follow(ctx context.Context, folder, machine string, tags []string) error {
	var inUse string
	_, err := client.Follow(ctx, d.Client, folder, &client.FollowOptions[map[string]string]{
		Machine: machine, Tags: tags, CacheFile: strings.ReplaceAll(folder, "/", "_"),
		Apply: func(keys map[string]string) error {
			if keys["value"] == "rejected" {
				return errors.New("the value is rejected")
			}
			inUse = keys["value"]
			fmt.Println("applied", folder, inUse)
			return nil
		},
		Health: func(context.Context) error {
			if inUse == "sick" {
				return errors.New(returnedFalse)
			}
			return nil
		},
	})
	return err
}

func (d *goDriver) readFolder(ctx context.Context, folder string) (string, error) {
	r, err := d.Get(ctx, folder, clientv3.WithPrefix())
	if err != nil {
		return "", err
	}
	var words []string
	for _, pair := range r.Kvs {
		format := "%s=%s"
		if !utf8.Valid(pair.Value) {
			format = "%s=%#x"
		}
		words = append(words, fmt.Sprintf(format, pair.Key[len(folder):], pair.Value))
	}
	return strings.Join(words, " "), nil
}

func (d *goDriver) subscribe(ctx context.Context, folder string) error {
	hasFailed := false
	apply := func(keys map[string]string) error {
		if value := keys["value"]; value == "rejected" || (value == "once" && !hasFailed) {
			hasFailed = true
			return errors.New("the value is rejected")
		}
		fmt.Println("received", folder, cmp.Or(keys["value"], "none"))
		return nil
	}
	_, err := client.Follow(ctx, d.Client, folder, &client.FollowOptions[map[string]string]{Apply: apply})
	return err
}

// work returns only with the end of the worker.
func (d *goDriver) work(ctx context.Context, queue string, o *client.WorkOptions) error {
	handle := func(ctx context.Context, j client.Job) error {
		finished := make(chan struct{})
		d.held.Store(queue, ctx)
		d.finished.Store(queue, finished)
		fmt.Println("ran", queue, string(j.Body), j.ID, j.Attempt)
		switch string(j.Body) {
		case "hold":
			select {}
		case "fail":
			return errors.New("the job fails")
		case "permanent":
			return fmt.Errorf("cannot send: %w", client.Permanent(errors.New("no such address: status 550")))
		case "later":
			return client.RetryAfter(time.Hour, errors.New("the mailbox is full"))
		case "wait":
			select {
			case <-finished:
				return d.lock(ctx, queue, "", time.Minute, "", "plain")
			case <-ctx.Done():
				return client.Permanent(ctx.Err())
			}
		}
		return nil
	}
	return d.Work(ctx, queue, handle, o)
}

func (d *goDriver) lock(ctx context.Context, name, value string, ttl time.Duration, wait, style string) error {
	if limit := seconds(wait); limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	l, err := d.Campaign(ctx, name, value, &client.LockOptions{TTL: ttl, NoWait: wait == "0"})
	if err != nil {
		return err
	}
	if style == "hold" {
		d.held.Store(name, l.Context())
		finished := make(chan struct{})
		d.finished.Store(name, finished)
		fmt.Println("holding", name)
		<-finished
		return l.Unlock()
	}
	_, err = d.Txn(l.Context()).If(l.Fence()).Then(clientv3.OpPut("/"+name, "fenced")).Commit()
	return errors.Join(err, l.Unlock())
}

func (d *goDriver) once(ctx context.Context, name string, minHold time.Duration, job string) error {
	l, err := d.Lock(ctx, name, &client.LockOptions{NoWait: true, MinHold: minHold})
	if err != nil {
		return err
	}
	fmt.Println("ran", name)
	if job == "fail" {
		err = errors.New("the job fails")
	}
	return errors.Join(err, l.Unlock())
}

func (d *goDriver) swap(ctx context.Context, revision string, write clientv3.Op) (int64, error) {
	n, err := strconv.ParseInt(revision, 10, 64)
	if err != nil {
		return 0, err
	}
	r, err := d.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(string(write.KeyBytes())), "=", n)).Then(write).Commit()
	if err != nil {
		return 0, err
	}
	if !r.Succeeded {
		return 0, errConflict
	}
	return r.Header.Revision, nil
}
