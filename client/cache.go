package client

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/base/durable"
	"github.com/kvorum/kvorum/internal/rules/lineage"
)

// cache is the copy of a folder in FollowOptions.CacheFile.
type cache struct {
	file   string // empty if there is no cache
	prefix string
}

// cacheContent is the format of the file. Later versions must keep reading it. Names and values may be any bytes.
type cacheContent struct {
	Prefix []byte      `json:"prefix"`
	Keys   [][2][]byte `json:"keys"` // names and values

	History lineage.ID `json:"history,omitzero"` // of the store that had the keys; 0.6.0 neither writes nor reads it
}

func (c cache) load() (_ map[string][]byte, history lineage.ID, _ error) {
	if c.file == "" {
		return nil, history, fs.ErrNotExist
	}
	text, err := os.ReadFile(c.file)
	if err != nil {
		return nil, history, err
	}
	var content cacheContent
	if json.Unmarshal(text, &content) != nil || string(content.Prefix) != c.prefix {
		return nil, history, fmt.Errorf("%s is damaged, or belongs to another folder", c.file)
	}
	keys := map[string][]byte{}
	for _, pair := range content.Keys {
		keys[string(pair[0])] = pair[1]
	}
	return keys, content.History, nil
}

func (c cache) save(keys map[string][]byte, history lineage.ID) error {
	if c.file == "" {
		return nil
	}
	content := cacheContent{Prefix: []byte(c.prefix), History: history}
	for _, name := range slices.Sorted(maps.Keys(keys)) {
		content.Keys = append(content.Keys, [2][]byte{[]byte(name), keys[name]})
	}
	text, _ := json.Marshal(content) // bytes always encode
	private := durable.Replacer{Mode: 0o600}
	if private.Holds(c.file, text) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(c.file), 0o700); err != nil {
		return err
	}
	return private.WriteFile(c.file, durable.Bytes(text))
}
