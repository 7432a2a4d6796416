package main

import (
	"cmp"
	"strings"
)

// The packages of the full tier form three groups, which "make full" runs at the same time. With a single "go test", a
// package that waits for timeouts would keep a processor idle. With a higher -p, the heaviest packages would run together,
// and make each other miss their deadlines.
const (
	busy      = "busy"      // all other packages, as many at a time as there are processors
	waiting   = "waiting"   // packages that use a fraction of a processor, one at a time
	computing = "computing" // packages on simulated time, which run at a low priority
)

// groupFlags are the flags of "go test" for each group.
var groupFlags = map[string]string{busy: "-timeout=30m", waiting: "-timeout=30m -p=1", computing: "-timeout=1h"}

func groupOf(dir string) string {
	switch dir {
	case "./cmd/kvorum", "./examples", "./test/clients", "./test/docs", "./test/kubernetes", "./test/locks",
		"./test/queues", "./test/releases", "./test/services":
		return waiting
	case "./test/sim", "./test/world":
		return computing
	}
	return busy
}

// compareStarts orders directories by when their tests should start. The two longest packages start early, so that neither
// runs alone at the end. They also use the most processor time, so the short packages come between them.
func compareStarts(a, b string) int {
	rank := func(dir string) int {
		switch {
		case dir == "./test/crash":
			return 0
		case !strings.HasPrefix(dir, "./test/"):
			return 1
		case dir == "./test/promises":
			return 2
		}
		return 3
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a, b))
}
