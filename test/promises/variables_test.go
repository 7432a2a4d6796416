//go:build process

package promises

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// shownSetting is an element of the output of "kvorum config show -w json".
type shownSetting struct {
	Name, From string
	Value      any
}

// A variable gives a setting its default value, or some text if there is none.
type variable struct{ name, value, setting string }

// probeVariables returns the effective defaults of a server, and the environment variables that it reads.
func probeVariables(t *testing.T, s subject) (lines []string) {
	// With data, the command does not look for the other members of a new cluster.
	state := t.TempDir()
	must(t, os.MkdirAll(filepath.Join(state, "kvorum", "default"), 0o700))
	must(t, os.WriteFile(filepath.Join(state, "kvorum", "default", "identity.json"), nil, 0o600))
	show := func(variables []variable) (settings []shownSetting, problems string) {
		cmd := exec.CommandContext(t.Context(), s.program, "config", "show", "-w", "json")
		cmd.Args[0], cmd.Env = "kvorum", []string{"XDG_STATE_HOME=" + state}
		for _, v := range variables {
			cmd.Env = append(cmd.Env, v.name+"="+v.value)
		}
		var stderr strings.Builder
		cmd.Stderr = &stderr
		if out, err := cmd.Output(); err == nil {
			decoder := json.NewDecoder(strings.NewReader(string(out)))
			decoder.UseNumber()
			must(t, decoder.Decode(&settings))
		}
		return settings, stderr.String()
	}

	// A variable is read if it is the source of its setting, or the cause of an error. Most variables can be set
	// together; a group that is rejected is split.
	var try func(variables []variable)
	try = func(variables []variable) {
		settings, problems := show(variables)
		if settings == nil && len(variables) > 1 {
			try(variables[:len(variables)/2])
			try(variables[len(variables)/2:])
			return
		}
		sources := map[string]string{}
		for _, setting := range settings {
			sources[setting.Name] = setting.From
		}
		for _, v := range variables {
			if settings == nil && problems != "" || sources[v.setting] == v.name {
				lines = append(lines, fmt.Sprintf("%s sets --%s", v.name, v.setting))
			}
		}
	}

	defaults, problems := show(nil)
	if len(defaults) < 100 {
		t.Fatalf("only %d settings were found: %s", len(defaults), problems)
	}
	for _, prefix := range []string{"ETCD_", "KVORUM_"} {
		var all []variable
		for _, setting := range defaults {
			value := fmt.Sprint(setting.Value)
			if _, isList := setting.Value.([]any); isList {
				value = strings.ReplaceAll(strings.Trim(value, "[]"), " ", ",")
			}
			lines = append(lines, fmt.Sprintf("--%s is %q", setting.Name, strings.ReplaceAll(value, state, "$XDG_STATE_HOME")))
			name := prefix + strings.ToUpper(strings.ReplaceAll(setting.Name, "-", "_"))
			all = append(all, variable{name, cmp.Or(value, "x"), setting.Name})
		}
		try(all)
	}
	return lines
}
