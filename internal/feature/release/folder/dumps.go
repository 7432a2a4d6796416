package folder

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// get returns the value of a field, or an empty scalar.
func (n *node) get(name string) *node {
	for _, f := range n.fields {
		if f.name == name {
			return f.value
		}
	}
	return &node{line: n.line}
}

func (n *node) has(name string) bool {
	return slices.ContainsFunc(n.fields, func(f field) bool { return f.name == name })
}

// base64Field returns the decoded value of a field, which is empty if the field is missing.
func (n *node) base64Field(name string) ([]byte, error) {
	value := n.get(name)
	b, err := base64.StdEncoding.DecodeString(value.text)
	if err != nil || value.kind != scalar {
		return nil, value.errorf("the field %q is not base64", name)
	}
	return b, nil
}

// isConsulDump reports whether a document is the output of "consul kv export".
func (n *node) isConsulDump() bool {
	first := n.get("0")
	return n.kind == list && first.has("key") && first.has("flags")
}

func (d *Document) readConsulDump(root *node) error {
	d.Dump = true
	for _, element := range root.fields {
		pair := element.value
		key := pair.get("key").text
		if key == "" || !pair.has("value") {
			return pair.errorf("expected the fields key and value, as in the output of 'consul kv export'")
		}
		value, err := pair.base64Field("value")
		if err != nil {
			return err
		}
		if strings.HasSuffix(key, "/") && len(value) == 0 { // Consul's placeholder for a folder
			continue
		}
		if flags := pair.get("flags").text; flags != "" && flags != "0" {
			d.Warnings.addf("line %d: the Consul flags of %.80q are not stored", pair.line, key)
		}
		if err := d.add(key, Entry{Value: value}); err != nil {
			return pair.errorf("%w", err)
		}
	}
	return nil
}

// isEtcdDump reports whether a document is the output of "etcdctl get -w json".
func (n *node) isEtcdDump() bool {
	foreign := func(f field) bool { return !slices.Contains([]string{"header", "kvs", "more", "count"}, f.name) }
	header := n.get("header")
	return header.has("cluster_id") && header.has("revision") && !slices.ContainsFunc(n.fields, foreign)
}

func (d *Document) readEtcdDump(root *node) error {
	d.Dump = true
	if more := root.get("more"); more.text == "true" {
		return more.errorf("the dump is incomplete: create it without --limit")
	}
	pairs := root.get("kvs").fields
	if len(pairs) > 0 && !slices.ContainsFunc(pairs, func(f field) bool { return f.value.has("value") }) {
		return errors.New("the dump contains no values: create it without --keys-only")
	}
	for _, element := range pairs {
		pair := element.value
		key, keyErr := pair.base64Field("key")
		value, valueErr := pair.base64Field("value")
		if err := errors.Join(keyErr, valueErr); err != nil {
			return err
		}
		if len(key) == 0 {
			return pair.errorf("expected the field key, as in the output of 'etcdctl get -w json'")
		}
		if lease := pair.get("lease").text; lease != "" && lease != "0" { // the dump does not contain its TTL
			d.Warnings.addf("%.80q is skipped: it has a lease, so a running program owns it", key)
			continue
		}
		if err := d.add(string(key), Entry{Value: value}); err != nil {
			return pair.errorf("%w", err)
		}
	}
	return nil
}

// CommonFolder returns the deepest folder that contains all keys, with its final slash, or "".
func (f Folder) CommonFolder() string {
	common, first := "", true
	for name := range f.Keys {
		if first {
			common, first = name, false
		}
		n := 0
		for n < min(len(common), len(name)) && common[n] == name[n] {
			n++
		}
		common = common[:n]
	}
	return common[:strings.LastIndexByte(common, '/')+1]
}

// StripPrefix removes a prefix from all names. If a name lacks it, the document is left unchanged.
func (d *Document) StripPrefix(prefix string) error {
	keys, lists, empty := make(map[string]Entry, len(d.Keys)), map[string]bool{}, map[string]bool{}
	for _, name := range d.Names() {
		rest, found := strings.CutPrefix(name, prefix)
		if !found {
			return fmt.Errorf("the key %.80q does not begin with %q", name, prefix)
		}
		keys[rest] = d.Keys[name]
		if d.empty[name] {
			empty[rest] = true
		}
	}
	for name := range d.lists {
		rest, found := strings.CutPrefix(name, prefix)
		if !found {
			return fmt.Errorf("the prefix %q ends inside the list %.80q", prefix, name)
		}
		lists[rest] = true
	}
	d.Keys, d.lists, d.empty = keys, lists, empty
	return nil
}
