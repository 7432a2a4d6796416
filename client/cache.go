package client

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/durable"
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

	History lineage.ID      `json:"history,omitzero"` // of the store that had the keys; old caches lack it
	Release release.Outline `json:"release,omitzero"` // old caches lack it
}

func (c cache) load() (release.Content, error) {
	if c.file == "" {
		return release.Content{}, fs.ErrNotExist
	}
	text, err := os.ReadFile(c.file)
	if err != nil {
		return release.Content{}, err
	}
	var content cacheContent
	if json.Unmarshal(text, &content) != nil || string(content.Prefix) != c.prefix {
		return release.Content{}, fmt.Errorf("%s is damaged, or belongs to another folder", c.file)
	}
	keys := map[string][]byte{}
	for _, pair := range content.Keys {
		keys[string(pair[0])] = pair[1]
	}
	return release.Content{Keys: keys, Lineage: content.History, Outline: content.Release}, nil
}

func (c cache) save(accepted release.Content) error {
	if c.file == "" {
		return nil
	}
	content := cacheContent{Prefix: []byte(c.prefix), History: accepted.Lineage, Release: accepted.Outline}
	for _, name := range slices.Sorted(maps.Keys(accepted.Keys)) {
		content.Keys = append(content.Keys, [2][]byte{[]byte(name), accepted.Keys[name]})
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
