package local

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/host"
)

// NextEnviron returns a function for the environment with which this server would be started now. It differs from the
// present one if systemd has read that from the packages' file, and the file has changed since.
func NextEnviron() func() ([]string, error) {
	if !host.InUnit() {
		return func() ([]string, error) { return os.Environ(), nil }
	}
	return followVariables(packagedConfig, os.Environ())
}

// followVariables is NextEnviron for a file. If that cannot be read, or is not the source of env, it returns only env.
func followVariables(file string, env []string) func() ([]string, error) {
	first, err := readVariables(file)
	if err != nil || slices.ContainsFunc(first, func(pair string) bool { return !slices.Contains(env, pair) }) {
		return func() ([]string, error) { return env, nil }
	}
	fromUnit := slices.DeleteFunc(slices.Clone(env), func(pair string) bool { return slices.Contains(first, pair) })
	if !slices.ContainsFunc(fromUnit, func(pair string) bool { return strings.HasPrefix(pair, "ETCD_DATA_DIR=") }) {
		fromUnit = append(fromUnit, "ETCD_DATA_DIR="+unitDataDir()) // the file has overridden it
	}
	return func() ([]string, error) {
		now, err := readVariables(file)
		if errors.Is(err, fs.ErrPermission) {
			return env, nil // systemd reads the file as root
		}
		return lastDefinitions(slices.Concat(fromUnit, now)), err
	}
}

// readVariables returns the variables that systemd takes from a file, which may be missing.
func readVariables(file string) ([]string, error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	variables, ok, err := config.ParseVariables(file, text)
	if !ok || err != nil {
		return nil, err
	}
	return lastDefinitions(variables.Env), nil
}

// lastDefinitions removes the definitions that later ones override.
func lastDefinitions(env []string) (last []string) {
	for _, pair := range env {
		name, _, _ := strings.Cut(pair, "=")
		last = append(slices.DeleteFunc(last, func(earlier string) bool { return strings.HasPrefix(earlier, name+"=") }), pair)
	}
	return last
}
