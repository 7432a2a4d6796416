package browser

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// TestModules checks functions of console/src that have no page of their own.
func TestModules(t *testing.T) {
	files := http.FileServer(http.Dir("../../console/src"))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/ui/" {
			w.Header().Set("Content-Type", "text/html")
			return
		}
		files.ServeHTTP(w, r)
	}))
	defer server.Close()
	p := open(t, server.URL, "")

	for _, test := range []struct{ name, module, expression, want string }{
		{"bytes survive", "bytes.js", `JSON.stringify([...m.toBytes(m.fromBytes(new Uint8Array([97, 255, 0, 195, 188, 237, 160, 128, 240, 159, 152, 128, 128])))])`, "[97,255,0,195,188,237,160,128,240,159,152,128,128]"},
		{"addresses survive", "bytes.js", `m.unescape(m.escape(m.fromBytes(new Uint8Array([47, 255, 37, 63, 35])))) === m.fromBytes(new Uint8Array([47, 255, 37, 63, 35]))`, "true"},
		{"hidden characters", "bytes.js", `m.reveal('a\u202eb\u{e0041}').map(p => p[0]).join('|')`, `a|\u{202e}|b|\u{e0041}`},
		{"the end of a prefix", "bytes.js", `atob(m.endOf('/a/')) + m.endOf('')`, "/a0AA=="},
		{"numbers are not parsed", "json.js", `m.layout(m.layout('{"a":[9007199254740993,1.0,{}],"a":"x, y"}'), 0)`, `{"a":[9007199254740993,1.0,{}],"a":"x, y"}`},
		{"spaces stay", "json.js", `m.layout(m.layout('{"a": [1, 2]}'), 0, true)`, `{"a": [1, 2]}`},
		{"differences of large numbers", "json.js", `JSON.stringify(m.differences('{"a":{"b":9007199254740993}}', '{"a":{"b":9007199254740992},"c":[]}'))`, `[["a.b","9007199254740993","9007199254740992"],["c",null,"[]"]]`},
		{"merge", "diff.js", `JSON.stringify([m.merge('a\nb\nc', 'A\nb\nc', 'a\nb\nC'), m.merge('a', 'b', 'c').clash])`, `[{"text":"A\nb\nC","clash":false},true]`},
		{"merge an insertion", "diff.js", `m.merge('a\nb\nc\nd', 'a\nnew\nb\nc\nd', 'a\nb\nc').text`, "a\nnew\nb\nc"},
		{"values that an editor would change", "value.js", `[m.editable('\0'), m.editable('a\r\nb').store('x\ny')].join('|')`, "|x\r\ny"},
		{"each line keeps its end", "value.js", `JSON.stringify(m.editable('a\r\nb\nc\rd').store('a\nB\nnew\nc\nd'))`, `"a\r\nB\nnew\nc\rd"`},
		{"a difference shows each line end", "value.js", `JSON.stringify(m.comparable('a\r\nb\nc', 'a\nb\nc'))`, `["a\r\nb\nc","a\nb\nc"]`},
		{"a difference shows the layout of JSON", "value.js", `JSON.stringify(m.comparable('{"a":1}', '{"a": 1}'))`, `["{\"a\":1}","{\"a\": 1}"]`},
		{"a line break at the end", "diff.js", `JSON.stringify([['a', 'a\n'], ['a\n', 'a'], ['', '\n'], [null, ''], ['a\n', 'b\n']].map(p => m.diff(...p).filter(r => !r.same).map(r => [r.left, r.right, !!r.ending])))`,
			`[[[null,"",true]],[["",null,true]],[[null,"",true]],[[null,"",false]],[["a","b",false]]]`},
		{"few changes far apart in a long text", "diff.js", `(() => {
			const lines = Array.from({length: 50000}, (_, i) => i % 7 ? 'line ' + i : '');
			const changed = ['first', ...lines.slice(1, 49990), 'last', ...lines.slice(49991)];
			return JSON.stringify(m.countChanges(lines.join('\n'), changed.join('\n')));
		})()`, `{"added":2,"removed":2}`},
		{"an object of Kubernetes", "protobuf.js", `m.kubernetes('k8s\0\n\t\n\x02v1\x12\x03Pod\x12\x10\n\x0e\n\x03web\x12\0\x1a\x05shop1').title`, "Pod shop1/web"},
		{"fields of Kubernetes have their own names", "protobuf.js", `m.kubernetes('k8s\0\n\x0c\n\x02v1\x12\x06Secret\x12\x1f\n\x05\n\x03web\x12\x0e\n\x08password\x12\x02pw\x1a\x06Opaque').text`,
			"apiVersion: v1\nkind: Secret\nmetadata:\n  name: web\ndata: password: pw\ntype: Opaque"},
		{"damaged objects are no objects", "protobuf.js", `String(m.kubernetes('k8s\0\n\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff'))`, "null"},
		{"commands quote for the shell", "format.js", `m.quote("it's") + m.quote('\x1b')`, `'it'\''s'$'\x1b'`},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := eval[string](p, `import('/`+test.module+`').then(m => String(`+test.expression+`))`)
			if got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
