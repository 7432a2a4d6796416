package config

import (
	"log/slog"
	"strconv"
)

// legacy is a flag that etcd has removed, with its replacement: one of flag,
// gate and why is set.
type legacy struct {
	isBool bool
	flag   string
	gate   Gate
	why    string // there is no replacement: the reason or a remedy

	// matters reports whether a new member would store data in another place if g were ignored. It may be nil.
	matters func(s *Server, g given) bool
}

const (
	noProxy     = "the proxy mode was removed: use kvorum proxy"
	noDiscovery = "the v2 discovery service was removed: use --discovery-endpoints with --discovery-token, or --discovery-srv"
	noPeers     = "use --join or --initial-cluster"
	ignoredEver = "it has been unused since etcd 2"
)

var legacies = map[string]legacy{
	"experimental-initial-corrupt-check":                {isBool: true, gate: InitialCorruptCheck},
	"experimental-compact-hash-check-enabled":           {isBool: true, gate: CompactHashCheck},
	"experimental-enable-lease-checkpoint":              {isBool: true, gate: LeaseCheckpoint},
	"experimental-enable-lease-checkpoint-persist":      {isBool: true, gate: LeaseCheckpointPersist},
	"experimental-txn-mode-write-with-shared-buffer":    {isBool: true, gate: TxnSharedBuffer},
	"experimental-stop-grpc-service-on-defrag":          {isBool: true, gate: StopGRPCServiceOnDefrag},
	"experimental-set-member-localaddr":                 {isBool: true, gate: SetMemberLocalAddr},
	"experimental-corrupt-check-time":                   {flag: "corrupt-check-time"},
	"experimental-compact-hash-check-time":              {flag: "compact-hash-check-time"},
	"experimental-compaction-batch-limit":               {flag: "compaction-batch-limit"},
	"experimental-compaction-sleep-interval":            {flag: "compaction-sleep-interval"},
	"experimental-watch-progress-notify-interval":       {flag: "watch-progress-notify-interval"},
	"experimental-warning-apply-duration":               {flag: "warning-apply-duration"},
	"experimental-warning-unary-request-duration":       {flag: "warning-unary-request-duration"},
	"experimental-bootstrap-defrag-threshold-megabytes": {flag: "bootstrap-defrag-threshold-megabytes"},
	"experimental-max-learners":                         {flag: "max-learners"},
	"experimental-downgrade-check-time":                 {flag: "downgrade-check-time"},
	"experimental-snapshot-catchup-entries":             {flag: "snapshot-catchup-entries"},
	"experimental-memory-mlock":                         {isBool: true, flag: "memory-mlock"},
	"experimental-peer-skip-client-san-verification":    {isBool: true, flag: "peer-skip-client-san-verification"},
	"experimental-backend-bbolt-freelist-type":          {flag: "backend-bbolt-freelist-type"},
	"experimental-enable-distributed-tracing":           {isBool: true, flag: "enable-distributed-tracing"},
	"experimental-distributed-tracing-address":          {flag: "distributed-tracing-address"},
	"experimental-distributed-tracing-service-name":     {flag: "distributed-tracing-service-name"},
	"experimental-distributed-tracing-instance-id":      {flag: "distributed-tracing-instance-id"},
	"experimental-distributed-tracing-sampling-rate":    {flag: "distributed-tracing-sampling-rate"},
	"experimental-enable-v2v3":                          {why: "v2 keys always live in the v3 store"},
	"experimental-wait-cluster-ready-timeout":           {why: "a member is ready when it can serve"},
	"log-output":              {flag: "log-outputs"},
	"debug":                   {isBool: true, why: "use --log-level=debug"},
	"log-package-levels":      {why: "use --log-level"},
	"discovery":               {why: noDiscovery, matters: asksForMembers},
	"discovery-proxy":         {why: noDiscovery},
	"discovery-fallback":      {why: noDiscovery},
	"proxy":                   {why: noProxy, matters: asksForProxy},
	"proxy-failure-wait":      {why: noProxy},
	"proxy-refresh-interval":  {why: noProxy},
	"proxy-dial-timeout":      {why: noProxy},
	"proxy-write-timeout":     {why: noProxy},
	"proxy-read-timeout":      {why: noProxy},
	"peers":                   {why: noPeers, matters: asksForPeers},
	"peers-file":              {why: noPeers, matters: asksForPeers},
	"cluster-active-size":     {isBool: true, why: ignoredEver},
	"cluster-remove-delay":    {isBool: true, why: ignoredEver},
	"cluster-sync-interval":   {isBool: true, why: ignoredEver},
	"config":                  {isBool: true, why: "use --config-file", matters: asksForFile},
	"force":                   {isBool: true, why: ignoredEver},
	"max-result-buffer":       {isBool: true, why: ignoredEver},
	"max-retry-attempts":      {isBool: true, why: ignoredEver},
	"peer-heartbeat-interval": {isBool: true, why: ignoredEver},
	"peer-election-timeout":   {isBool: true, why: ignoredEver},
	"retry-interval":          {isBool: true, why: ignoredEver},
	"snapshot":                {isBool: true, why: ignoredEver},
	"v":                       {isBool: true, why: "use --log-level=debug"},
	"vv":                      {isBool: true, why: "use --log-level=debug"},
}

// translate returns the current name of the setting that g gives. It returns
// false if there is none, or if a feature gate has replaced it.
func (p *parser) translate(g given) (string, given, bool) {
	old, ok := legacies[g.name]
	if !ok {
		return g.name, g, g.name != "config-file"
	}
	if old.flag != "" {
		p.note(slog.LevelWarn, "%s is now --%s", g.from, old.flag)
		return old.flag, g, true
	}
	if old.gate == "" {
		// Sample files set removed flags to their defaults, which needs no note.
		on, err := strconv.ParseBool(g.text)
		disabled := g.text == "off" || (err == nil && !on)
		empty := g.text == "" && g.items == nil
		switch {
		case disabled || (empty && old.matters != nil):
			delete(p.removed, g.name)
		case old.matters != nil:
			p.removed[g.name] = g // see checkUnmet
		default:
			p.note(slog.LevelWarn, "%s has no effect: %s", g.from, old.why)
		}
		return "", g, false
	}
	on, err := strconv.ParseBool(g.text)
	if err != nil {
		p.note(slog.LevelWarn, "%s: ignored: must be true or false, not %q", g.from, g.text)
		return "", g, false
	}
	p.note(slog.LevelWarn, "%s is now --feature-gates=%s=%t", g.from, old.gate, on)
	p.gates[old.gate] = on
	return "", g, false
}
