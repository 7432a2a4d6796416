package browser

import (
	"encoding/base64"
	"fmt"
	"testing"

	"github.com/kvorum/kvorum/kvorumtest"
)

// choose selects a file in the open dialog.
func (p *page) choose(name, content string) {
	p.t.Helper()
	encoded := base64.StdEncoding.EncodeToString([]byte(content))
	p.await("a file input", fmt.Sprintf(`(e => {
		if (!e) return false;
		const chosen = new DataTransfer();
		chosen.items.add(new File([Uint8Array.from(atob(%q), c => c.charCodeAt(0))], %q));
		e.files = chosen.files;
		return e.dispatchEvent(new Event('change', { bubbles: true }));
	})(document.querySelector('dialog[open] input[type=file]'))`, encoded, name))
}

func TestImport_ReadsFilesWithOptions(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	put(t, c, "/app/old", "1")
	p := open(t, cluster.Endpoints()[0], "#/keys/app/")
	for _, tt := range []struct {
		name, content string
		rejection     string // until the option is set
		option, text  string
		key, value    string
	}{
		{"a.yaml", "title: \xc5\xe4\xd6\xc3", "not UTF-8", "Encoding", "gbk", "title", "配置"},
		{"b.yaml", "port: 1\n---\nport: 2", "a second document", "Number of the YAML document", "2", "port", "2"},
		{"c.json", `[{"key": "dc/host", "flags": 0, "value": "YQ=="}]`, "not all below", "Prefix", "dc/", "host", "a"},
		{name: "d.env", content: "\xff\xfeA\x00=\x00\xe9\x00", key: "A", value: "é"}, // UTF-16
	} {
		p.click("Folder")
		p.click("Import")
		p.choose(tt.name, tt.content)
		p.click("Review")
		if tt.option != "" {
			p.sees(tt.rejection)
			eval[any](p, "void (document.querySelector('dialog[open] details').open = true)")
			p.fill(tt.option, tt.text)
			p.click("Review")
		}
		p.sees("1 key will change")
		p.click("Import")
		p.seesNo("1 key will change")
		expect(t, c, "/app/"+tt.key, tt.value, 1)
	}
}

func TestUpload_KeepsEveryByte(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	put(t, c, "/app/logo", "old")
	p := open(t, cluster.Endpoints()[0], "#/keys/app/logo")
	content := make([]byte, 256)
	for i := range content {
		content[i] = byte(i)
	}
	p.click("More")
	p.click("Upload")
	p.choose("logo.png", string(content))
	p.sees("Replace /app/logo")
	p.click("Save")
	p.seesNo("Replace /app/logo")
	expect(t, c, "/app/logo", string(content), 2)
}
