package render

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release/folder"
)

func execute(t testing.TB, template Template, text string, keys map[string]string) (string, error) {
	template.File = filepath.Join(t.TempDir(), "t")
	if err := os.WriteFile(template.File, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	f := folder.Folder{Prefix: "/lb/", Keys: map[string]folder.Entry{}}
	for name, value := range keys {
		f.Keys[name] = folder.Entry{Value: []byte(value)}
	}
	out, err := template.Execute(Input{Keys: f})
	return string(out), err
}

func TestExecute(t *testing.T) {
	t.Setenv("RENDER_TEST", "set")
	keys := map[string]string{
		"up/": "", "up/a": "z:1", "up/bb": "y:2", "up/more/c": "x:3", "up-2": "other", "list": `["a",2]`,
		"j": `{"max":10485760,"id":12345678901234567891,"r":1.10,"zero":0.0,"none":null,"in":[{"e":1e3}]}`,
	}
	const j = `{{$j := json (key "j")}}`
	for _, c := range [][2]string{
		{`{{range keys "up/"}}{{.Key}},{{.Name}},{{.Value}};{{end}}`, "up/a,a,z:1;up/bb,bb,y:2;up/more/c,c,x:3;"},
		{`{{key "up/a" | split ":" | join "="}} {{keyOr "no" " d " | trim | toUpper}}`, "z=1 D"},
		{`{{key "/up/a"}} {{keyOr "/lb/up/a" ""}} {{exists "/up/a"}} {{len (keys "/up/")}}`, "z:1 z:1 true 3"},
		{`{{key "no"}}`, `error: there is no key "no"`},
		{j + `{{$j.no}}`, "error: no entry"},

		{j + `{{$j.max}} {{$j.id}} {{$j.r}} {{$j.zero}} {{$j.none}}`, "10485760 12345678901234567891 1.10 0.0 null"},
		{j + `{{range $j.in}}{{.e}}{{end}} {{printf "%.1f %d %v" $j.r $j.max $j.r}}`, "1e3 1.1 10485760 1.10"},
		{j + `{{if $j.r}}a{{end}}{{if $j.zero}}b{{end}}{{if $j.none}}c{{end}}{{range $j.none}}d{{end}}`, "a"},
		{j + `{{gt $j.r 1.0}} {{lt $j.max 5}} {{eq $j.r 2 1.1}} {{ne $j.r $j.r}} {{eq $j.none nil}}`,
			"true false true false true"},
		{`{{eq "a" "b" "a"}} {{le 1 2}} {{ge "a" "b"}} {{eq true true}}`, "true true false true"},
		{`{{lt "a" 1}}`, "error: cannot compare"},
		{`{{json "1 2"}}`, "error: after top-level value"},

		{`{{getv "/up/a"}} {{getv "/no" "d"}}{{getv "/no" ""}} {{exists "/up"}} {{(get "/up/a").Key}}`,
			"z:1 d false /up/a"},
		{`{{range gets "/up/*"}}{{base .Key}}={{.Value}};{{end}}{{gets "/no/*"}}`, "a=z:1;bb=y:2;[]"},
		{`{{join (getvs "/up/*") ","}} {{getvs "/*/*/c"}} {{index (split (getv "/up/a") ":") 1}}`, "y:2,z:1 [x:3] 1"},
		{`{{ls "/up"}} {{lsdir "/up/"}} {{ls "/up/a"}} {{lsdir "/"}} {{ls "/no"}}`, "[a bb more] [more] [a] [up] []"},
		{`{{range jsonArray (getv "/list")}}{{.}}{{end}}{{if (json (getv "/j")).no}}x{{end}}`, "a2"},
		{`{{range gets "/up/*" | sortKVByLength | reverse}}{{.Key}}{{end}}`, "/up/bb/up/a"},
		{`{{ls "/up" | reverse | sortByLength}}`, "[a bb more]"},
		{`{{getv "/no"}}`, `error: there is no key "/no"`},
		{`{{gets "/["}}`, "error: syntax error in pattern"},
		{`{{getv "/up/a"}}{{key "up/a"}}`, "error: use either"},
		{`{{getv "/up/a"}}{{cgetv "/a"}}`, `error: "cgetv" not defined`},

		{`{{dir "/a/b"}} {{replace "a-b" "-" "_" -1}} {{trimSuffix "ab" "b"}} {{contains "ab" "b"}}`, "/a a_b a true"},
		{`{{toLower "A"}} {{base64Encode "a" | base64Decode}} {{parseBool "1"}} {{(map "a" 1).a}}`, "a a true 1"},
		{`{{add (atoi "7") 2}} {{sub 7 2}} {{mul 7 2}} {{div 7 2}} {{mod 7 2}} {{seq 2 4}}{{seq 1 0}}`,
			"9 5 14 3 1 [2 3 4][]"},
		{`{{getenv "RENDER_TEST" "d"}} {{getenv "RENDER_UNSET" "d"}} {{fileExists "."}} {{gt datetime.Year 2000}}`,
			"set d true true"},
		{`{{lookupIP "127.0.0.1"}} {{lookupIPV4 "::1"}} {{lookupIPV6 "::1"}}`, "[127.0.0.1] [] [::1]"},
		{`{{div 1 0}}`, "error: divide by zero"},
		{`{{seq 0 2000000}}`, "error: must not have more"},
		{`{{map "a"}}`, "error: expected pairs"},
	} {
		got, err := execute(t, Template{}, c[0], keys)
		if want, fails := strings.CutPrefix(c[1], "error: "); fails != (err != nil) ||
			fails && !strings.Contains(err.Error(), want) || !fails && got != want {
			t.Errorf("%s returns %q, %v; want %s", c[0], got, err, c[1])
		}
	}
}

// The results with Confd are those of confd 0.16.
func TestExecute_OrderAndNames(t *testing.T) {
	keys := map[string]string{"top": "t", "l/": ""}
	for i := range 11 {
		keys[fmt.Sprint("l/", i)] = fmt.Sprint(i, " ")
	}
	for _, c := range []struct {
		confd      bool
		text, want string
	}{
		{false, `{{range keys "l/"}}{{.Value}}{{end}}`, "0 1 2 3 4 5 6 7 8 9 10 "},
		{false, `{{exists "top"}} {{getv "top" "d"}} {{ls "/"}} {{(get "/top").Name}}`, "true t [l top] top"},
		{true, `{{exists "top"}} {{getv "top" "d"}} {{getv "/top/" "d"}} {{ls "/"}}`, "false d d [top]"},
		{true, `{{range reverse (gets "/l/*")}}{{.Value}}{{end}}`, "0 1 10 2 3 4 5 6 7 8 9 "},
		{true, `{{get "/top"}} {{gets "/t*"}}`, "{/top t} [{/top t}]"},
	} {
		if got, err := execute(t, Template{Confd: c.confd}, c.text, keys); got != c.want || err != nil {
			t.Errorf("%s returns %q, %v; want %q", c.text, got, err, c.want)
		}
	}
}

func BenchmarkExecute_NestedLoops(b *testing.B) {
	for _, n := range []int{10_000, 100_000} {
		keys := map[string]string{}
		for i := range n {
			keys[fmt.Sprintf("s/%d/%d", i/4, i%4)] = "10.0.0.1:80"
		}
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				_, err := execute(b, Template{}, `{{range lsdir "/s"}}{{getvs (printf "/s/%s/*" .)}}{{end}}`, keys)
				if err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
