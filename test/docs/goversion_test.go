package docs

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestTestedGo_IsTheSameEverywhere compares the documents, the workflows and the build constraints with the file .go-version.
func TestTestedGo_IsTheSameEverywhere(t *testing.T) {
	var minor, patch int
	if _, err := fmt.Sscanf(read(t, "../../.go-version"), "1.%d.%d", &minor, &patch); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"go.mod":                      fmt.Sprintf("\ngo 1.%d.", minor),
		"README.md":                   fmt.Sprintf("[Go 1.%d]", minor),
		"README.zh-CN.md":             fmt.Sprintf("[Go 1.%d]", minor),
		"docs/reference/go-client.md": fmt.Sprintf("[Go 1.%d]", minor),
		"docs/guides/install.md":      fmt.Sprintf("tested with Go 1.%d.%d,", minor, patch),
		"internal/server/consensus/wal/diskthread_linux.go": fmt.Sprintf(" && !go1.%d\n", minor+1),
		"internal/server/consensus/wal/diskthread_other.go": fmt.Sprintf(" || go1.%d\n", minor+1),
	} {
		if !strings.Contains(read(t, "../../"+name), want) {
			t.Errorf("%s lacks %q", name, want)
		}
	}

	workflows, err := filepath.Glob("../../.github/workflows/*.yaml")
	if err != nil || len(workflows) == 0 {
		t.Fatalf("found workflows %v, %v", workflows, err)
	}
	weeklyJob := regexp.MustCompile(`(?s)\n  newest-go:\n.*?(\n\n|$)`)
	for _, name := range workflows {
		text := weeklyJob.ReplaceAllString(read(t, name), "\n")
		if strings.Count(text, "uses: actions/setup-go@") != strings.Count(text, "go-version-file: .go-version\n") {
			t.Errorf("a job in %s does not use .go-version", filepath.Base(name))
		}
	}
}
