package client

import (
	"cmp"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/system/timeparse"
	"github.com/kvorum/kvorum/internal/transport/tlsfiles"
)

// NewFromEnv is [New] with these environment variables of the command-line client:
//
//	KVORUM_ENDPOINTS         addresses, separated by commas; default 127.0.0.1:2379
//	KVORUM_USER              NAME or NAME:PASSWORD
//	KVORUM_PASSWORD          the user's password
//	KVORUM_AUTH_JWT_TOKEN    a token instead of a user and password
//	KVORUM_CACERT            file with the CA certificates that verify the servers
//	KVORUM_CERT, KVORUM_KEY  files with the client certificate and its private key
//	KVORUM_DIAL_TIMEOUT      timeout for connecting; default 2s
//	KVORUM_COMMAND_TIMEOUT   timeout for each request that the client makes by itself; default 5s
//
// If a variable is not set, the same name with the prefix ETCDCTL_ applies. The files are read again for each new
// connection, and the client logs a warning before its certificate expires.
func NewFromEnv() (*Client, error) {
	cfg, err := configFromEnv()
	if err != nil {
		return nil, fmt.Errorf("kvorum: %w", err)
	}
	return New(cfg)
}

func configFromEnv() (cfg Config, err error) {
	for endpoint := range strings.SplitSeq(cmp.Or(variable("ENDPOINTS"), cluster.DefaultEndpoint), ",") {
		cfg.Endpoints = append(cfg.Endpoints, strings.TrimSpace(endpoint))
	}
	cfg.Username, cfg.Password, cfg.Token = variable("USER"), variable("PASSWORD"), variable("AUTH_JWT_TOKEN")
	if cfg.Password == "" {
		cfg.Username, cfg.Password, _ = strings.Cut(cfg.Username, ":")
	}
	if cfg.Username != "" && cfg.Password == "" && cfg.Token == "" {
		return cfg, fmt.Errorf("no password for user %q: set KVORUM_PASSWORD", cfg.Username)
	}
	warn := func(problem error) { slog.Warn("kvorum: a TLS file needs attention", "error", problem) }
	files := tlsfiles.Files{Cert: variable("CERT"), Key: variable("KEY"), CA: variable("CACERT"), Warn: warn}
	if err := files.Apply(&cfg); err != nil {
		return cfg, fmt.Errorf("check KVORUM_CACERT, KVORUM_CERT and KVORUM_KEY: %w", err)
	}
	if cfg.DialTimeout, err = duration("DIAL_TIMEOUT", cluster.DefaultDialTimeout); err != nil {
		return cfg, err
	}
	timeout, err := duration("COMMAND_TIMEOUT", cluster.DefaultTimeout)
	cfg.DialOptions = append(cfg.DialOptions, cluster.WithTimeout(timeout))
	return cfg, err
}

func variable(name string) string {
	value, _ := cluster.Variable(name)
	return value
}

func duration(name string, otherwise time.Duration) (time.Duration, error) {
	text, full := cluster.Variable(name)
	if text == "" {
		return otherwise, nil
	}
	d, err := timeparse.ParseDuration(text)
	if err != nil || d <= 0 {
		return 0, fmt.Errorf("%s must be a positive duration such as 5s, not %q", full, text)
	}
	return d, nil
}
