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
	return &section{
		Name: footprintName, in: manualGroup, What: fmt.Sprintf("one member with %s keys", grouped(int(o.keys))),
		steps: []step{
			func(_ context.Context, h *target) ([]measure, error) {
				m, err := h.memberMemory()
				return m.measures("%s while empty"), err
			},
			func(ctx context.Context, h *target) ([]measure, error) { return nil, storeKeys(ctx, h) },
			settledMemory("%s"),
			func(_ context.Context, h *target) ([]measure, error) {
				bytes, err := h.disk()
				return []measure{{name: "disk", unit: byteCount, value: float64(bytes)}}, err
			},
			snapshots,
			func(ctx context.Context, h *target) ([]measure, error) {
				_, start, _, err := h.restart(ctx, syscall.SIGTERM, func() error { return nil })
				return []measure{{name: "start", unit: microseconds, value: start}}, err
			},
			killed,
		},
	}
}

// snapshots saves a snapshot and restores it to a new data directory, once for each round.
func snapshots(ctx context.Context, h *target) ([]measure, error) {
	file, restored := filepath.Join(h.dir, "snapshot"), filepath.Join(h.dir, "restored")
	tool := h.binary
	if h.isEtcd() {
		tool = h.o.etcdutl
	}
	var measures []measure
	for range h.o.rounds {
		began := time.Now()
		if err := h.asRoot(ctx, func(c *clientv3.Client) error { return saveSnapshot(ctx, c, file) }); err != nil {
			return nil, fmt.Errorf("save a snapshot: %w", err)
		}
		saved := time.Now()
		restore := exec.CommandContext(ctx, tool, "snapshot", "restore", file, "--data-dir", restored, "--bump-revision=0")
		restore.Env = plainEnvironment()
		if output, err := restore.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("restore a snapshot: %w: %s", err, output)
		}
		measures = append(measures, durationMeasure("snapshot save", saved.Sub(began)), durationMeasure("snapshot restore", time.Since(saved)))
		if err := os.RemoveAll(restored); err != nil {
			return nil, err
		}
	}
	return measures, nil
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
