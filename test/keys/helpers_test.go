package keys

import (
	"github.com/kvorum/kvorum/test/internal/cluster"
)

var (
	must   = cluster.Must
	within = cluster.Within
)

func errorOf[T any](_ T, err error) error { return err }
