package syncdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/connect/cluster"
)

// confdSettings is the content of confd.toml.
type confdSettings struct {
	Confdir, Prefix      string
	Noop, Watch, Onetime bool
	SyncOnly             bool `toml:"sync-only"`
	Interval             int  // in seconds

	Backend            string
	Nodes              []string
	SRVDomain          string `toml:"srv_domain"`
	SRVRecord          string `toml:"srv_record"`
	CACert             string `toml:"client_cakeys"`
	Cert               string `toml:"client_cert"`
	Key                string `toml:"client_key"`
	Insecure           bool   `toml:"client_insecure"`
	BasicAuth          bool   `toml:"basic_auth"`
	Username, Password string
}

// inertSettings cannot change a result: they concern only the log, or backends, SRV records and template functions
// that are not supported.
var inertSettings = []string{
	"log-level", "scheme", "secret_keyring", "auth_token", "auth_type", "app_id", "user_id", "role", "role_id",
	"secret_id", "path", "table", "separator", "file", "filter",
}

// configureConfd applies confd.toml to the options and to the global flags, and creates the jobs. The command line
// and the environment take precedence, as they do in confd.
func (s *syncer) configureConfd(prefix string) error {
	var c confdSettings
	name := filepath.Join(s.confd, "confd.toml")
	warnf := s.warnAbout(name)
	unknown, err := readTOML(name, &c)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	unknown = slices.DeleteFunc(unknown, func(name string) bool { return slices.Contains(inertSettings, name) })
	if len(unknown) > 0 {
		warnf("ignoring %s, which confd does not document", strings.Join(unknown, ", "))
	}
	if s.report && (c.Noop || c.Onetime) {
		return fmt.Errorf("%s: noop and onetime cannot be combined with --report", name)
	}
	if err := c.setFlags(s.cmd.Root().PersistentFlags(), s.logf, warnf); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if !s.cmd.Flags().Changed("once") {
		s.once = c.Onetime
	}
	if !s.cmd.Flags().Changed("refresh") && !c.Watch {
		s.refresh = time.Duration(max(c.Interval, 0)) * time.Second
	}
	if c.Confdir != "" && !sameFile(c.Confdir, s.confd) {
		// A copy of the directory must not run the resources of the original.
		if _, err := os.Stat(filepath.Join(s.confd, "conf.d")); err == nil {
			warnf("--confd overrides confdir")
		} else {
			s.confd = c.Confdir
		}
	}
	c.Prefix = cmp.Or(prefix, c.Prefix)
	return s.readResources(c)
}

// setFlags sets the flags for the connection that are not yet set. Endpoints from elsewhere may be those of another
// cluster, to which neither the credentials nor the CA of the file apply.
func (c confdSettings) setFlags(flags *pflag.FlagSet, logf, warnf logFunc) error {
	if c.Backend != "" && c.Backend != "etcd" && c.Backend != "etcdv3" {
		warnf("ignoring the backend %q with its nodes and credentials, because sync reads only etcd's API", c.Backend)
		return nil
	}
	type setting struct{ name, flag, value string } // without a flag, it is not supported
	settings := []setting{
		{"nodes", "endpoints", strings.Join(c.Nodes, ",")},
		{"client_cakeys", "cacert", cmp.Or(c.CACert, os.Getenv("CONFD_CLIENT_CAKEYS"))},
		{"client_cert", "cert", cmp.Or(c.Cert, os.Getenv("CONFD_CLIENT_CERT"))},
		{"client_key", "key", cmp.Or(c.Key, os.Getenv("CONFD_CLIENT_KEY"))},
		{"srv_domain", "", c.SRVDomain},
		{"srv_record", "", c.SRVRecord},
	}
	if c.Insecure {
		settings = append(settings, setting{"client_insecure", "insecure-skip-tls-verify", "true"})
	}
	if c.BasicAuth && !isSet(flags, "user") && !isSet(flags, "auth-jwt-token") {
		settings = append(settings, setting{"username", "user", c.Username}, setting{"password", "password", c.Password})
	}
	settings = slices.DeleteFunc(settings, func(s setting) bool { return s.value == "" })

	if isSet(flags, "endpoints") || isSet(flags, "discovery-srv") {
		var names []string
		for _, s := range settings {
			names = append(names, s.name)
		}
		if len(names) > 0 {
			warnf("ignoring %s, because a flag or variable gives the endpoints", strings.Join(names, ", "))
		}
		return nil
	}
	for _, s := range settings {
		if s.flag == "" {
			return fmt.Errorf("%s = %q is not supported: remove it and list the cluster in nodes, "+
				"or use --endpoints or --discovery-srv", s.name, s.value)
		}
		if isSet(flags, s.flag) {
			continue
		}
		if err := flags.Set(s.flag, s.value); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	if len(c.Nodes) > 0 {
		logf("Using the nodes in confd.toml: %s. --endpoints overrides them.", strings.Join(c.Nodes, ", "))
	}
	return nil
}

// isSet reports whether the command line or the environment sets a global flag.
func isSet(flags *pflag.FlagSet, name string) bool {
	value, _ := cluster.Variable(strings.ToUpper(strings.ReplaceAll(name, "-", "_")))
	return flags.Changed(name) || value != ""
}

func sameFile(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}
