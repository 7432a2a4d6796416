package docs

import (
	"strings"
	"testing"
)

// printedAddresses are the pages and sections below docs that a release names in its messages, help, alerts, manifests or
// systemd units. Those outlive an upgrade of the manual, so an address is never removed from this list.
var printedAddresses = []string{
	"README.md", "api.md", "autopilot.md", "file-formats.md", "limits.md", "proxy.md", "replace-etcd.md", "tracing.md",
	"upgrade.md", "witness.md", "backup.md#restore-one-prefix", "kubernetes.md#restore-a-backup",
	"monitoring.md#members-and-quorum", "monitoring.md#slow-writes", "monitoring.md#space",
	"monitoring.md#certificates-and-backups", "monitoring.md#services", "monitoring.md#machines",
}

// TestPages_ThatReleasesNameExist checks that each address has a page, or a pointer to one. TestLinks follows the pointers.
func TestPages_ThatReleasesNameExist(t *testing.T) {
	for _, address := range printedAddresses {
		page, anchor, _ := strings.Cut(address, "#")
		text := read(t, "../../docs/"+page)
		if anchor != "" && !anchors(text)[anchor] {
			t.Errorf("docs/%s lacks the heading #%s", page, anchor)
		}
		if strings.Contains(text, "This page is at") && !strings.Contains(text, "/"+address+")") {
			t.Errorf("docs/%s does not link to the new address of %s", page, address)
		}
	}
}

func TestIndex_ListsEveryPage(t *testing.T) {
	index := read(t, "../../docs/README.md")
	for _, page := range manualPages(t) {
		name := strings.TrimPrefix(page, "../../docs/")
		if name != "README.md" && !strings.Contains(index, "]("+name+")") {
			t.Errorf("docs/README.md does not link to %s", name)
		}
	}
}
