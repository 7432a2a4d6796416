package folder

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"
)

// yamlBatchKeys is how many keys are encoded at a time. The library needs kilobytes of memory for each.
const yamlBatchKeys = 1000

// writeYAMLKeys writes the entries of the mapping "keys".
func writeYAMLKeys(out *bytes.Buffer, f Folder) error {
	for names := range slices.Chunk(f.Names(), yamlBatchKeys) {
		var part bytes.Buffer
		if err := writeYAML(&part, yamlKeys(f, names)); err != nil {
			return err
		}
		out.Write(part.Bytes()[len("keys:\n"):])
	}
	return nil
}

// yamlKeys returns a document whose mapping "keys" contains the named keys of a folder.
func yamlKeys(f Folder, names []string) *yaml.Node {
	text, name := yamlText, yamlName
	plain := func(s string) *yaml.Node { return &yaml.Node{Kind: yaml.ScalarNode, Value: s} }
	keys := &yaml.Node{Kind: yaml.MappingNode}
	for _, key := range names {
		e := f.Keys[key]
		value, field := text(string(e.Value)), "value"
		if !isText(string(e.Value)) {
			value, field = plain(base64.StdEncoding.EncodeToString(e.Value)), "base64"
		}
		if field != "value" || e.Lease != 0 {
			value = &yaml.Node{Kind: yaml.MappingNode, Style: yaml.FlowStyle, Content: []*yaml.Node{plain(field), value}}
			value.Content[1].Style = yaml.DoubleQuotedStyle
		}
		if e.Lease != 0 {
			value.Content = append(value.Content, plain("lease"), text(fmt.Sprintf("%x", e.Lease)), plain("ttl"), plain(fmt.Sprint(e.TTL)))
		}
		keys.Content = append(keys.Content, name(writtenName(key)), value)
	}
	return &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{plain("keys"), keys}}
}
