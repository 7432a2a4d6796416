// Command zookeeper plays the users of ZooKeeper; see package driver. It has a module of its own, so that kvorum does not depend
// on ZooKeeper's client.
package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/kvorum/kvorum/test/bench/internal/users/driver"
)

const anyVersion = -1

var public = zk.WorldACL(zk.PermAll)

func main() { driver.Main(connect) }

type client struct{ *zk.Conn }

func connect(_ string, endpoints []string) (driver.Client, error) {
	member := strings.TrimPrefix(endpoints[0], "http://")
	conn, _, err := zk.Connect([]string{member}, 40*time.Second, zk.WithLogInfo(false))
	return client{conn}, err
}

type user struct {
	conn  *zk.Conn
	path  string
	value []byte
}

func (c client) Prepare(d driver.User) (func() error, error) {
	u := user{c.Conn, "/" + d.Name, d.Value}
	call := map[string]func() error{
		driver.Put: u.put, driver.Get: u.get, driver.Update: u.updater(), driver.Lock: u.lock, driver.Contend: u.lock,
		driver.Enqueue: u.enqueue, driver.Job: u.job,
	}[d.Operation]
	if call == nil {
		return nil, fmt.Errorf("unknown operation %q", d.Operation)
	}
	_, err := c.Create(u.path, u.value, zk.FlagPersistent, public)
	if errors.Is(err, zk.ErrNodeExists) {
		err = nil
	}
	return call, err
}

// updater returns a call that sets the value unless another user has changed it.
func (u user) updater() func() error {
	var version int32
	return func() error {
		_, err := u.conn.Set(u.path, u.value, version)
		version++
		return err
	}
}

func (u user) put() error {
	_, err := u.conn.Set(u.path, u.value, anyVersion)
	return err
}

// get catches up with the leader first, as the reads of the other stores do.
func (u user) get() error {
	_, err := u.conn.Sync(u.path)
	if err == nil {
		_, _, err = u.conn.Get(u.path)
	}
	return err
}

func (u user) lock() error {
	mutex := zk.NewLock(u.conn, u.path, public)
	if err := mutex.Lock(); err != nil {
		return err
	}
	return mutex.Unlock()
}

func (u user) enqueue() error {
	_, err := u.conn.Create(u.path+"/job-", u.value, zk.FlagSequence, public)
	return err
}

// job adds a job and removes the oldest one. All users add first, so none finds the queue empty.
func (u user) job() error {
	if err := u.enqueue(); err != nil {
		return err
	}
	for {
		names, _, err := u.conn.Children(u.path)
		if err != nil {
			return err
		}
		slices.Sort(names)
		for _, name := range names {
			_, _, err := u.conn.Get(u.path + "/" + name)
			if err == nil {
				err = u.conn.Delete(u.path+"/"+name, anyVersion)
			}
			if !errors.Is(err, zk.ErrNoNode) { // otherwise another user was faster
				return err
			}
		}
	}
}
