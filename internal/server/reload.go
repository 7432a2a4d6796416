package server

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

// reload applies the settings that it receives until ctx ends.
func (s *Server) reload(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case next := <-s.reloads:
			s.apply(s.configured, s.reloaded.Load(), next)
			s.reloaded.Store(next)
		}
	}
}

// apply reads the files of certificates again, and changes the settings that can be changed while a
// server runs. The log names all others that differ from those at the start.
func (s *Server) apply(start, from, to *config.Server) {
	for _, c := range []*listen.Credentials{s.listeners.credentials, s.listeners.peerCredentials} {
		if c != nil {
			c.Reload()
		}
	}
	if to.Audit != from.Audit {
		if err := s.audit.Reconfigure(auditOptions(to.Audit, s.dir, s.metrics, s.log)); err != nil {
			s.log.Error("cannot open the audit log, so its settings are unchanged: check audit-log-file", "error", err)
			to.Audit = from.Audit
		}
	}
	s.api.SetRequests(start.Reloaded(to).Requests)
	s.member.SetWaiting(to.MaxWaitingRequests, memoryLimits(to).PendingWrites)
	s.member.SetAutopilot(autopilotSettings(to))
	s.member.SetHoldFormat(to.HoldFormat)

	if s.level != nil {
		s.level.Set(min(from.Log.MinLevel(), to.Log.MinLevel(), slog.LevelInfo)) // so that the messages below appear at any log level
		defer func() { s.level.Set(to.Log.MinLevel()) }()
	}
	for _, c := range config.Changes(from, to) {
		if c.Live {
			s.log.Info("changed a setting", "name", c.Name, "from", fmt.Sprint(c.From), "to", fmt.Sprint(c.To))
		}
	}
	for _, c := range config.Changes(start, to) {
		if !c.Live {
			s.log.Warn("a changed setting requires a restart", "name", c.Name, "from", fmt.Sprint(c.From), "to", fmt.Sprint(c.To))
		}
	}
	s.log.Info("reloaded the configuration and certificates")
}
