package main

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strings"
)

const etcdToolName = "etcd-tool"

// etcdTool measures throughput with etcd's program "benchmark" as the client.
func etcdTool(o options) *section {
	turn := func(verb string, args ...string) step {
		return func(ctx context.Context, h *target) ([]measure, error) {
			tool := exec.CommandContext(ctx, h.o.benchmark, args...)
			tool.Args = append(tool.Args, "--endpoints="+strings.Join(append(h.addresses(), h.client), ","),
				"--conns=100", "--clients=1000", fmt.Sprint("--total=", int(10_000*o.seconds)))
			tool.Env = plainEnvironment()
			report, err := tool.Output()
			if err != nil {
				return nil, fmt.Errorf("%v: %w", tool, err)
			}
			m := measure{name: verb + " with etcd's `benchmark`, throughput", unit: perSecond}
			_, rate, _ := bytes.Cut(report, []byte("Requests/sec:"))
			if _, err := fmt.Sscan(string(rate), &m.value); err != nil || bytes.Contains(report, []byte("Error distribution")) {
				return nil, fmt.Errorf("%v reported: %s", tool, report)
			}
			return []measure{m}, nil
		}
	}
	return &section{
		Name: etcdToolName, in: manualGroup, members: 3, repeated: true, What: "three members, 1,000 clients",
		steps: []step{
			turn("put", "put", fmt.Sprint("--val-size=", o.value), fmt.Sprint("--key-space-size=", o.keys)),
			turn("get", "range", "key"),
		},
	}
}
