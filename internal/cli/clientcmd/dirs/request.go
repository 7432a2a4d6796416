package dirs

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

// node is a file or directory in a response of the v2 API.
type node struct {
	Key           string `json:"key"`
	Value         string `json:"value,omitempty"`
	Dir           bool   `json:"dir,omitempty"`
	TTL           int64  `json:"ttl,omitempty"` // remaining seconds; 0: none
	ModifiedIndex uint64 `json:"modifiedIndex,omitempty"`
	CreatedIndex  uint64 `json:"createdIndex,omitempty"`
	Nodes         []node `json:"nodes,omitempty"`
}

// name returns the last part of the key, with a slash for a directory.
func (n node) name() string {
	name := n.Key[strings.LastIndexByte(n.Key, '/')+1:]
	if n.Dir {
		name += "/"
	}
	return name
}

// path returns the key, with a slash for a directory.
func (n node) path() string {
	if n.Dir {
		return strings.TrimSuffix(n.Key, "/") + "/"
	}
	return n.Key
}

// Refusal is an error of the v2 API.
type Refusal struct {
	Code    int    `json:"errorCode"`
	Message string `json:"message"`
	Cause   string `json:"cause"`
	Index   uint64 `json:"index"`
}

func (r *Refusal) Error() string { return fmt.Sprintf("%s: %s", r.Message, r.Cause) }

const (
	keyNotFound       = 100
	notAFile          = 102
	directoryNotEmpty = 108
	unauthorized      = 110
)

// response is a response of the v2 API.
type response struct {
	Action string `json:"action"`
	Node   node   `json:"node"`

	raw json.RawMessage // for -w json
}

// connect runs do with a session, and explains the errors of the v2 API.
func connect(a *cli.App, cmd *cobra.Command, do func(context.Context, *cli.Session) error, needs ...rights.Need) error {
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		if err := do(ctx, s); err != nil {
			return explain(ctx, a, s, err, needs)
		}
		return nil
	}, cli.Lazy, cli.NoDeadline)
}

// send sends a request for a key to the v2 API.
func send(ctx context.Context, s *cli.Session, method, key string, query, form url.Values) (r response, err error) {
	q := apiclient.Request{Method: method, Path: "/v2/keys" + key, Query: query, Header: http.Header{}, Body: []byte(form.Encode())}
	q.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if cfg := s.Config; cfg.Token != "" {
		q.Header.Set("Authorization", "Bearer "+cfg.Token)
	} else if cfg.Username != "" {
		q.Header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(cfg.Username+":"+cfg.Password)))
	}
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	sent, err := s.API.Send(ctx, q)
	switch {
	case errors.As(err, new(*apiclient.InvalidError)):
		return r, exit.BadArgsf("%w", err)
	case err != nil:
		return r, err
	case sent.Status < http.StatusBadRequest:
		r.raw = bytes.TrimSpace(sent.Body)
		err = json.Unmarshal(sent.Body, &r)
		return r, err
	}
	refused := &Refusal{}
	if err := json.Unmarshal(sent.Body, refused); err != nil || refused.Code == 0 {
		hint := "Directories require the v2 API: start the server with --enable-v2."
		if sent.Status >= http.StatusInternalServerError {
			hint = "The server or proxy cannot serve requests at the moment. Find the cause with: kvorum doctor"
		}
		return r, &exit.Failure{
			Code: exit.Error,
			Err:  fmt.Errorf("the server responds to /v2/keys with %d %s", sent.Status, http.StatusText(sent.Status)),
			Hint: hint,
		}
	}
	return r, refused
}

// isRefusal reports whether err is the error of the v2 API with a code.
func isRefusal(err error, code int) bool {
	refused, ok := errors.AsType[*Refusal](err)
	return ok && refused.Code == code
}

func explain(ctx context.Context, a *cli.App, s *cli.Session, err error, needs []rights.Need) error {
	f := &exit.Failure{Code: exit.Error, Err: err}
	switch {
	case isRefusal(err, keyNotFound):
		f.Code = exit.NotFound
	case isRefusal(err, unauthorized):
		// The v2 API has one error for a missing login, a wrong password and a missing permission.
		f.Code, f.Hint = exit.Permission, "Log in with --user and a valid password, as a user with permission for this path."
		if s.User(ctx) != "" {
			f.Grants = s.Grants(ctx, needs...)
		}
	case isRefusal(err, notAFile), isRefusal(err, directoryNotEmpty):
		f.Hint = "This is a directory. To remove it: rm --dir if it is empty, rm --recursive otherwise."
	case errors.As(err, new(*Refusal)):
	case exit.IsFailure(err):
		return err
	case ctx.Err() != nil:
		f.Code, f.Err = exit.Interrupted, ctx.Err()
	default:
		return a.ExplainNoResponse(ctx, s.Config, f)
	}
	return f
}

// below returns the prefix of the keys in a directory.
func below(path string) string { return strings.TrimSuffix(path, "/") + "/" }
