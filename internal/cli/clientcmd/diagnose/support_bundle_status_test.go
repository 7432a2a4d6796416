package diagnose

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

func TestDescribeStatus_NamesThePprofFlagOnlyIfTheRouteIsMissing(t *testing.T) {
	for status, want := range map[int]string{404: "--enable-pprof", 403: "status 403", 500: "status 500"} {
		err := describeStatus("/debug/pprof/heap", apiclient.Response{Status: status})
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want %q", err, want)
		}
	}
}
