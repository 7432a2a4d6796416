package diagnose

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

func TestFitted_SharesTheScreen(t *testing.T) {
	top := fitted(apiclient.Top{Clients: make([]apiclient.TopClient, 3), Prefixes: make([]apiclient.TopPrefix, 20)}, 24)
	var text strings.Builder
	topOptions{}.write(&text, top)
	if lines := strings.Count(text.String(), "\n"); lines != 23 || len(top.Clients) != 3 {
		t.Errorf("%d lines, %d clients", lines, len(top.Clients))
	}
}
