package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const footprintName = "footprint"

// footprint measures what one member needs, and how long an operator waits for it.
func footprint(o options) *section {
	memory := func(name string, read func(context.Context, *target) (int64, error)) step {
		return func(ctx context.Context, h *target) ([]measure, error) {
			bytes, err := read(ctx, h)
			return []measure{{name: name, unit: byteCount, value: float64(bytes)}}, err
		}
	}
	return &section{
		Name: footprintName, in: manualGroup, What: fmt.Sprintf("one member with %s keys", grouped(int(o.keys))),
		steps: []step{
			memory("memory while empty", func(_ context.Context, h *target) (int64, error) { return h.resident() }),
			func(ctx context.Context, h *target) ([]measure, error) { return nil, storeKeys(ctx, h) },
			memory("memory", func(ctx context.Context, h *target) (int64, error) { return h.steadyMemory(ctx) }),
			memory("disk", func(_ context.Context, h *target) (int64, error) { return h.disk() }),
			snapshots,
			func(ctx context.Context, h *target) ([]measure, error) {
				_, start, _, err := h.restart(ctx, syscall.SIGTERM, func() error { return nil })
				return []measure{{name: "start", unit: microseconds, value: start}}, err
			},
			killed,
		},
	}
}

// snapshots saves a snapshot and restores it to a new data directory, up to three times.
func snapshots(ctx context.Context, h *target) ([]measure, error) {
	file, restored := filepath.Join(h.dir, "snapshot"), filepath.Join(h.dir, "restored")
	tool := h.binary
	if h.isEtcd() {
		tool = h.o.etcdutl
	}
	var saves, restores []float64
	for range min(h.o.rounds, 3) {
		began := time.Now()
		if err := h.asRoot(ctx, func(c *clientv3.Client) error { return saveSnapshot(ctx, c, file) }); err != nil {
			return nil, fmt.Errorf("save a snapshot: %w", err)
		}
		saved := time.Now()
		restore := exec.CommandContext(ctx, tool, "snapshot", "restore", file, "--data-dir", restored)
		restore.Env = plainEnvironment()
		if output, err := restore.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("restore a snapshot: %w: %s", err, output)
		}
		saves, restores = append(saves, micros(saved.Sub(began))), append(restores, micros(time.Since(saved)))
		if err := os.RemoveAll(restored); err != nil {
			return nil, err
		}
	}
	return []measure{
		{name: "snapshot save", unit: microseconds, value: median(saves)},
		{name: "snapshot restore", unit: microseconds, value: median(restores)},
	}, nil
}

func saveSnapshot(ctx context.Context, c *clientv3.Client, path string) error {
	snapshot, err := c.Snapshot(ctx)
	if err != nil {
		return err
	}
	defer snapshot.Close()
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := io.Copy(file, snapshot); err != nil {
		return err
	}
	return file.Sync()
}
