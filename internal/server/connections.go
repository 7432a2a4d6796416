package server

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

const (
	tableFilesMax = 1000
	otherFiles    = 150 // file descriptors for the log, snapshots and connections to other members
)

// shareFiles divides the files that the process may have open between the table
// and connections.
func shareFiles(limit int) (table, connections int) {
	limit = max(limit, 2*otherFiles)
	table = min(limit/4, tableFilesMax)
	return table, limit - table - otherFiles
}

// connectionLimit returns the connection limit that all ports share.
func connectionLimit(s *config.Server, metrics *metric.Registry, log *slog.Logger) *listen.Limit {
	_, most := shareFiles(host.FileLimit())
	if s.MaxConnections > most {
		log.Warn("--max-connections is more than the limit of open files allows", "max-connections", s.MaxConnections, "allowed", most)
	} else if s.MaxConnections > 0 {
		most = s.MaxConnections
	}
	limit := listen.NewLimit(most, metrics)
	metrics.Gauge("kvorum_connections_limit", "Open connections at which clients are rejected.").Set(int64(most - reserved(limit)))
	return limit
}

// reserved returns how many connections of a limit are reserved for peers.
func reserved(limit *listen.Limit) int { return min(limit.Max/10, 100) }

// rejectionLog returns a function that logs rejected connections, but only a few
// a second: a flood of connections must not flood the log.
func rejectionLog(log *slog.Logger, message string) func(remote net.Addr, err error) {
	const linesMax = 10 // per second
	var mu sync.Mutex
	var second time.Time
	var lines, omitted int
	return func(remote net.Addr, err error) {
		if errors.Is(err, io.EOF) {
			return // closed without sending a byte: a port check by a load balancer or "kvorum doctor"
		}
		mu.Lock()
		defer mu.Unlock()
		if now := time.Now(); now.Sub(second) >= time.Second {
			second, lines = now, 0
		}
		if lines++; lines > linesMax {
			omitted++
			return
		}
		attrs := []any{"remote-addr", remote.String(), "error", err}
		if omitted > 0 {
			attrs = append(attrs, "omitted", omitted)
		}
		omitted = 0
		log.Warn(message, attrs...)
	}
}
