package releases

import (
	"github.com/kvorum/kvorum/test/internal/cluster"
)

var (
	must      = cluster.Must
	within    = cluster.Within
	writeFile = cluster.WriteFile
	awaitFile = cluster.AwaitFile
)

func errorOf[T any](_ T, err error) error { return err }
