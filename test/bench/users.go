package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/cputime"
	"github.com/kvorum/kvorum/test/bench/internal/users/driver"
)

// settleTime is the time for work that outlasts the users' calls, such as acknowledgments and the followers' apply.
const settleTime = 200 * time.Millisecond

// usersResult is the result of a program that plays users, with what its measured operations have cost.
type usersResult struct {
	driver.Result
	serverCPU, clientCPU time.Duration
	memory               memory // of a member, at the end
}

// runUsers runs a program that follows the protocol of package driver. cpu returns the CPU time of the servers so far.
func runUsers(ctx context.Context, h *target, command []string, cpu func() (time.Duration, error)) (r usersResult, err error) {
	users := exec.CommandContext(ctx, command[0], command[1:]...)
	var log bytes.Buffer
	users.Env, users.Stderr = plainEnvironment(), &log
	input, inputErr := users.StdinPipe()
	output, outputErr := users.StdoutPipe()
	if err := errors.Join(inputErr, outputErr); err != nil {
		return r, err
	}
	if err := users.Start(); err != nil {
		return r, err
	}
	defer func() {
		if err = errors.Join(err, input.Close(), users.Wait()); err != nil {
			err = fmt.Errorf("%w: %s", err, &log)
		}
	}()
	readCPU := func() (servers, client time.Duration, _ error) {
		waitErr := wait(ctx, settleTime)
		servers, serversErr := cpu()
		client, clientErr := cputime.Of(users.Process.Pid)
		return servers, client, errors.Join(waitErr, serversErr, clientErr)
	}

	lines := bufio.NewScanner(output)
	if !lines.Scan() || lines.Text() != driver.Ready {
		return r, errors.New("the users have not started")
	}
	h.awaitOther()
	serversBefore, clientBefore, beforeErr := readCPU()
	if _, err := fmt.Fprintln(input); err != nil || !lines.Scan() {
		return r, errors.New("the users have ended early")
	}
	r.memory, err = h.memberMemory()
	servers, client, afterErr := readCPU()
	r.serverCPU, r.clientCPU = servers-serversBefore, client-clientBefore
	return r, errors.Join(err, beforeErr, afterErr, json.Unmarshal(lines.Bytes(), &r.Result))
}
