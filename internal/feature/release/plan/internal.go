package plan

import "strings"

// InternalPrefix contains the keys in which queues, locks, services, reports and releases keep their state.
const InternalPrefix = "/kvorum/"

// internalEnd is the end of the range of InternalPrefix.
const internalEnd = "/kvorum0"

// IsInternal reports whether an operation on a prefix must leave a key alone (PL4). Such keys are not configuration: to
// prune them would delete waiting jobs, and to restore them would repeat finished ones.
func IsInternal(key, prefix string) bool {
	return strings.HasPrefix(key, InternalPrefix) && !strings.HasPrefix(prefix+"/", InternalPrefix)
}

const sparesInternal = "kvorum's own keys are left unchanged, unless you name a folder in " + InternalPrefix
