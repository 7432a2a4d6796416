package archiver_test

import "github.com/kvorum/kvorum/internal/testenv"

func init() { testenv.MostlyWaiting() }
