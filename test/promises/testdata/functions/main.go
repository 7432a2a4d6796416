// This program evaluates functions for TestFunctions. It must compile within this source and within the last release.
//
// Each line of its input is a JSON array with the name of a function and its items. Each line of its output is an object with
// the named parts of the result, or null for a rejection.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/internal/format/folder"
	"github.com/kvorum/kvorum/internal/recipe/plan"
)

type result = map[string]string

func main() {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	offline, err := client.New(client.Config{Endpoints: []string{"unix://absent:1"}})
	check(err)
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for in.More() {
		var request []string
		check(in.Decode(&request))
		switch function, items := request[0], request[1:]; function {
		case "follow":
			check(out.Encode(follow(offline, items)))
		case "apply":
			check(out.Encode(apply(items)))
		case "settings":
			check(out.Encode(settings(items)))
		default:
			check(out.Encode(read(folder.Format(function), items)))
		}
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func encode(value any) string {
	text, err := json.Marshal(value)
	if err != nil { // an infinite number
		return fmt.Sprint(value)
	}
	return string(text)
}

// itemsOf returns the rest of the items that begin with a word.
func itemsOf(word string, items []string) (found []string) {
	for _, item := range items {
		if rest, ok := strings.CutPrefix(item, word+" "); ok {
			found = append(found, rest)
		}
	}
	return found
}

type server struct {
	Host string
	Port uint16
}

type application struct {
	Debug    bool
	MaxConns int
	Limit    *int
	Ratio    float64
	Timeout  time.Duration
	Mode     fs.FileMode
	Bind     netip.Addr
	DB       server
	TLS      *server
	TLSHost  string `kvorum:"tls.host"`
	Hosts    []string
	Replicas []server
	Labels   map[string]string
	Limits   map[string]int
	Users    map[string]server
}

// follow decodes items of the form NAME=VALUE. A cache file takes them to the decoder without a server.
func follow(offline *client.Client, items []string) result {
	var keys [][2][]byte
	for _, item := range items {
		name, value, _ := strings.Cut(item, "=")
		keys = append(keys, [2][]byte{[]byte(name), []byte(value)})
	}
	check(os.WriteFile("cache", []byte(encode(map[string]any{"prefix": []byte("/c/"), "keys": keys})), 0o600))
	defer os.Remove("cache") // some file systems flush a file that is overwritten
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	defaults := application{Debug: true, MaxConns: 7, Limit: new(7), Hosts: []string{"default"}, Limits: map[string]int{"default": 7}}
	f, err := client.Follow(ended, offline, "/c/", &client.FollowOptions[application]{Defaults: defaults, CacheFile: "cache"})
	if err != nil {
		return nil
	}
	defer f.Close()
	r := result{}
	for field, value := range reflect.ValueOf(f.Get()).Fields() {
		r[field.Name] = encode(value.Interface())
	}
	return r
}

// read parses the lines of a file.
func read(format folder.Format, lines []string) result {
	doc, err := folder.Parse([]byte(strings.Join(lines, "\n")+"\n"), format, folder.Options{})
	if err != nil {
		return nil
	}
	var keys []string
	for _, name := range doc.Names() {
		keys = append(keys, fmt.Sprintf("%q=%q", name, doc.Keys[name].Value))
	}
	return result{"keys": strings.Join(keys, " "), "revision": fmt.Sprint(doc.Revision)}
}

// apply plans the items "file LINE" for the keys "stored JSON", with the "options JSON".
func apply(items []string) result {
	doc, err := folder.Parse([]byte("{"+strings.Join(itemsOf("file", items), ", ")+"}"), folder.YAML, folder.Options{})
	if err != nil {
		return nil
	}
	var options struct {
		plan.ApplyOptions
		Exported int64
	}
	for _, text := range itemsOf("options", items) {
		check(json.Unmarshal([]byte(text), &options))
	}
	stored := map[string]plan.Key{}
	for _, text := range itemsOf("stored", items) {
		var k struct {
			plan.Key
			Text string
		}
		check(json.Unmarshal([]byte(text), &k))
		k.Value = []byte(k.Text)
		stored[k.Name] = k.Key
	}
	keys := plan.List(slices.SortedFunc(maps.Values(stored), func(a, b plan.Key) int { return strings.Compare(a.Name, b.Name) }))
	earlier := func(int64) plan.Keys { return plan.List([]plan.Key{{Name: "/c/a", Revision: 1}}) }
	doc.Revision = options.Exported
	p, err := plan.Apply(doc, plan.Target{Folder: plan.Folder{Prefix: "/c/", Keys: keys}, Revision: 9, KeysAt: earlier}, options.ApplyOptions)
	if err != nil {
		return nil
	}
	var changes []string
	for _, c := range p.Changes {
		changes = append(changes, fmt.Sprintf("%s=%q if %d, delete %t, keep lease %t %v", c.Key, c.Value, c.Revision, c.Delete, c.KeepLease, c.Conflict))
	}
	return result{
		"changes": strings.Join(changes, "; "), "kept": fmt.Sprint(p.Kept), "owned": fmt.Sprint(p.Owned),
		"malformed": fmt.Sprint(len(p.Malformed)),
	}
}

// settings resolves the items "flag ARGUMENT", "variable NAME=VALUE" and "file LINE", for a program that is "called NAME".
func settings(items []string) result {
	args := itemsOf("flag", items)
	if lines := itemsOf("file", items); lines != nil {
		check(os.WriteFile("settings.yaml", []byte(strings.Join(lines, "\n")), 0o600))
		defer os.Remove("settings.yaml")
		args = append(args, "--config-file=settings.yaml")
	}
	report, err := config.Inspect(args, itemsOf("variable", items), append(itemsOf("called", items), "kvorum")[0])
	if err != nil || len(report.Errors) > 0 {
		return nil
	}
	r := result{}
	for _, s := range report.Settings {
		r[s.Name] = encode(s.Value)
	}
	return r
}
