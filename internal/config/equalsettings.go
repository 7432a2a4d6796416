package config

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/kvorum/kvorum/internal/system/shell"
)

// This file formats the settings that should be equal on all members, for the commands that start a new one.

// EqualSetting is a setting whose value is in the syntax of its flag.
type EqualSetting struct {
	Name, Value string
	Default     bool // the value is the default

	own bool // etcd has no such setting
}

// SelectEqualSettings returns the settings that should be equal on all members. values are those of a running member by name, as
// config.Effective has them or as decoded from their JSON. It omits values with a hidden password, and returns a warning
// about them.
func SelectEqualSettings(values map[string]any) (all []EqualSetting, warning string) {
	var secret []string
	for _, e := range Defaults().Effective() {
		value, known := values[e.Name]
		switch text := format(value); {
		case !known || !e.Equal:
		case strings.Contains(text, "//xxxxx@"):
			secret = append(secret, "--"+e.Name)
		default:
			all = append(all, EqualSetting{e.Name, text, text == format(e.Value), e.Own})
		}
	}
	if len(secret) > 0 {
		warning = "Also give the new member the same " + strings.Join(secret, " and ") + ", which contains a password."
	}
	return all, warning
}

// ChangedEqualSettings returns the settings that differ from their defaults, and those that are named.
func ChangedEqualSettings(all []EqualSetting, always ...string) []EqualSetting {
	return slices.DeleteFunc(slices.Clone(all), func(s EqualSetting) bool { return s.Default && !slices.Contains(always, s.Name) })
}

func format(value any) string {
	switch v := value.(type) {
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	case []string:
		return strings.Join(v, ",")
	case []any:
		var items []string
		for _, item := range v {
			items = append(items, format(item))
		}
		return strings.Join(items, ",")
	}
	return fmt.Sprint(value)
}

// Flag returns the setting as one word of a shell command.
func (s EqualSetting) Flag() string { return shell.Quote("--" + s.Name + "=" + s.Value) }

// Variable returns NAME="VALUE", which a shell and systemd's EnvironmentFile= read alike.
func (s EqualSetting) Variable() string {
	prefix := "ETCD_"
	if s.own {
		prefix = "KVORUM_"
	}
	escaped := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`").Replace(s.Value)
	return prefix + strings.ToUpper(strings.ReplaceAll(s.Name, "-", "_")) + `="` + escaped + `"`
}
