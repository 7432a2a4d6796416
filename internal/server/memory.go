package server

import (
	"cmp"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/host"
)

// memoryLimits returns the default limits of this host, overridden by the settings.
func memoryLimits(s *config.Server) host.MemberLimits {
	limits := host.LimitsOfMember()
	limits.ValueCache = cmp.Or(s.ValueCacheBytes, limits.ValueCache)
	limits.Clients = cmp.Or(s.MaxClientMemory, limits.Clients)
	if setsWaitingBytes(s) {
		limits.PendingWrites = s.MaxWaitingBytes
	}
	return limits
}

// setsWaitingBytes reports whether --max-waiting-bytes was given, even with its default value, or whether an
// embedding program has changed the field.
func setsWaitingBytes(s *config.Server) bool {
	return s.MaxWaitingBytes != config.Defaults().MaxWaitingBytes || s.IsSet("max-waiting-bytes")
}

// awaitedBytes reduces the limit AwaitedLog for a small disk, because those entries also stay in the log's files.
func awaitedBytes(limit, diskFree int64) int64 {
	if diskFree == 0 { // unknown
		return limit
	}
	return min(limit, max(diskFree/8, 16<<20))
}
