package services

import (
	"github.com/kvorum/kvorum/test/internal/cluster"
)

var (
	must      = cluster.Must
	within    = cluster.Within
	writeFile = cluster.WriteFile
	awaitFile = cluster.AwaitFile
)
