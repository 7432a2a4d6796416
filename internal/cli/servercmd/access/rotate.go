package access

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// rotation is one run of "cert rotate".
type rotation struct {
	member        local.DataFlags
	join          []string
	token, file   string
	finish, force bool

	out    io.Writer
	secret func(string) string // see cli.Secret
	result rotationResult
}

// rotationResult is what "cert rotate" prints with -w json.
type rotationResult struct {
	Finished bool     `json:"finished"`
	Pending  []string `json:"pending,omitempty"` // the members that lack the new CA
	Command  string   `json:"command,omitempty"` // what to run on their machines
}

func rotateCommand() *cobra.Command {
	var r rotation
	c := cli.Narrated(&cobra.Command{
		Use:   "rotate",
		Short: "Replace the CA of the cluster, without a restart",
		Long: `Replace the CA of a cluster that issues its own certificates, without a restart.

Run it on the machine of one member with data. It creates the new CA and prints the
next steps; run it again to see which are left. Both CAs are trusted until --finish,
which rejects all certificates of the former one and closes their connections.

If the members are started with --authority-file, rotate that file instead. They switch
to the new CA when their copies of the file change.`,
		Example: "kvorum cert rotate\nkvorum cert rotate --authority-file authority.pem\n" +
			"kvorum cert rotate --finish",
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			local.KeepFilesPrivate()
			r.out, r.secret = c.OutOrStdout(), func(text string) string { return cli.Secret(c, text) }
			if len(r.join) > 0 {
				r.token = local.TakeJoinToken(r.token)
			}
			var err error
			switch {
			case (len(r.join) > 0) != (r.token != ""):
				err = exit.BadArgsf("--join and a token, in KVORUM_JOIN_TOKEN or --join-token, are required together")
			case r.force && !r.finish:
				err = errors.New("--force requires --finish")
			case r.file != "":
				err = r.rotateFile()
			case r.token != "":
				err = r.follow(c.Context(), slog.New(slog.NewTextHandler(c.ErrOrStderr(), nil)))
			case r.finish:
				err = r.finishAll(c.Context())
			default:
				err = r.begin(c.Context())
			}
			if err == nil {
				r.result.Finished = r.finish
				cli.SetResult(c, r.result)
			}
			return err
		},
	})
	r.member.Add(c)
	f := c.Flags()
	f.StringSliceVar(&r.join, "join", nil, "peer address of a member that has the new CA")
	f.StringVar(&r.token, "join-token", "", "token of the new CA, as this command prints it on that member (default: $KVORUM_JOIN_TOKEN)")
	f.StringVar(&r.file, "authority-file", "", "replace the CA in this file instead of a member's CA")
	f.BoolVar(&r.finish, "finish", false, "make all members stop trusting the former CA")
	f.BoolVar(&r.force, "force", false, "finish even if clients are connected with certificates of the former CA")
	c.MarkFlagsMutuallyExclusive("join", "authority-file", "finish")
	return c
}

// survey returns the CA of the local member, and the state of all members.
func (r *rotation) survey(ctx context.Context) (*certificate.Authority, *bootstrap.Survey, error) {
	a, err := r.member.Authority()
	if err != nil {
		return nil, nil, err
	}
	own, err := a.ReadMember()
	if err != nil {
		return nil, nil, err
	}
	s, err := bootstrap.SurveyMembers(ctx, a, own.PeerURLs)
	if err != nil {
		return nil, nil, err
	}
	for _, m := range s.Members {
		if m.Err != nil {
			err = errors.Join(err, fmt.Errorf("cannot query member %s: %w", m.Name, m.Err))
		}
	}
	return a, s, err
}

// names returns the names of the members that match.
func names(s *bootstrap.Survey, match func(bootstrap.Surveyed) bool) (all []string) {
	for _, m := range s.Members {
		if match(m) {
			all = append(all, m.Name)
		}
	}
	return all
}

// begin creates the new CA unless there is one, and prints the remaining steps.
func (r *rotation) begin(ctx context.Context) error {
	a, s, err := r.survey(ctx)
	if err != nil {
		return err
	}
	if !a.Rotating() {
		if others := names(s, func(m bootstrap.Surveyed) bool { return m.Rotating }); len(others) > 0 {
			return fmt.Errorf("a rotation is in progress: run this command on %s to see the remaining steps", others[0])
		}
		next, err := a.Successor(time.Now())
		if err != nil {
			return err
		}
		if a, err = rotate(a, next); err != nil {
			return err
		}
		if err := awaitSwitch(ctx, filepath.Dir(a.File())); err != nil {
			return err
		}
		if _, s, err = r.survey(ctx); err != nil {
			return err
		}
	}
	own, err := a.ReadMember()
	if err != nil {
		return err
	}
	fmt.Fprint(r.out, "This member has the new CA, and also trusts the former one.\n\n")
	if left := names(s, func(m bootstrap.Surveyed) bool { return !a.Signed(m.Certificate) }); len(left) > 0 {
		r.result.Pending = left
		j := local.Join{Address: hosts(own.PeerURLs), Token: a.NewJoinToken(time.Now().Add(time.Hour)).String()}
		r.result.Command = j.CommandOf("kvorum cert rotate")
		fmt.Fprintf(r.out, "Within an hour, run this on the machines of %s, with the --name or --data-dir of the "+
			"server\nif there are several:\n\n  %s\n\n", strings.Join(left, ", "), r.secret(r.result.Command))
	}
	fmt.Fprintf(r.out, clientSteps, r.member.String(), r.member.String())
	return nil
}

const clientSteps = `When all members have the new CA, give each client that has a certificate a new one:

  kvorum cert client USER --dir new-certificates%s

Then reject the former CA, on the machine of one member:

  kvorum cert rotate --finish%s
`

func rotate(a, next *certificate.Authority) (rotated *certificate.Authority, err error) {
	err = local.KeepOwner(filepath.Dir(a.File()), func() (err error) {
		rotated, err = a.Rotate(next)
		return err
	})
	return rotated, err
}

const (
	switchInterval = 100 * time.Millisecond // time between checks whether a server uses the new CA
	switchTimeout  = 30 * time.Second       // wait for the local server, which is known to have the files
	surveyTimeout  = 3 * time.Second        // wait for other servers, which check their files every two seconds
)

// awaitSwitch waits until the server that uses a certificate directory has reissued its certificate with the new CA.
func awaitSwitch(ctx context.Context, dir string) error {
	if d, err := bootstrap.ReadStopped(filepath.Dir(dir)); err == nil {
		return d.Close()
	}
	if !pause.Until(ctx, switchInterval, switchTimeout, func() bool { return certificate.HasCurrent(dir) }) {
		return errors.New("the new CA is stored, but the server does not use it yet: check its log and version")
	}
	return nil
}

// follow gets the new CA from another member. A witness gets only a certificate.
func (r *rotation) follow(ctx context.Context, log *slog.Logger) error {
	dataDir, err := r.member.LiveDataDir()
	if err != nil {
		return err
	}
	id, err := bootstrap.ReadIdentity(dataDir)
	if err != nil {
		return err
	}
	dir := certificate.Dir(dataDir)
	o := bootstrap.EnrollOptions{Dir: dir, Join: r.join, Token: r.token, Dial: resolve.Dial, Logger: log}
	if id.Witness {
		err := local.KeepOwner(dir, func() error { return bootstrap.CertifyWitness(ctx, o, id.Member, nil, true) })
		if err == nil {
			fmt.Fprintln(r.out, "This witness has a certificate of the new CA.")
		}
		return err
	}
	a, err := r.member.Authority()
	if err != nil {
		return err
	}
	next, err := bootstrap.FetchAuthority(ctx, o)
	if err == nil && !a.Same(next) {
		_, err = rotate(a, next)
	}
	if err == nil {
		err = awaitSwitch(ctx, dir)
	}
	if err == nil {
		fmt.Fprintln(r.out, "This member has the new CA.")
	}
	return err
}

// rotateFile replaces the CA in a file that members get as --authority-file.
func (r *rotation) rotateFile() error {
	a, err := certificate.ReadAuthority(r.file)
	if err != nil {
		return err
	}
	next, err := a.Successor(time.Now())
	if err != nil {
		return err
	}
	// Members accept only a direct successor, so a second run must not replace the first one by accident.
	former := r.file + ".former"
	if err := createFile(former, a.Text(), 0o600); err != nil {
		return fmt.Errorf("%w: if the last rotation is finished, delete that file", err)
	}
	replacer := durable.Replacer{Warn: func(text string) { fmt.Fprintln(r.out, "Warning:", text) }}
	if err := replacer.WriteFile(r.file, durable.Bytes(next.Text())); err != nil {
		return err
	}
	fmt.Fprintf(r.out, "%s contains the new CA; delete %s after the rotation.\nReplace the members' copies of the "+
		"file. For a witness, \"kvorum cert rotate\" on a member then prints the command.\n\n"+clientSteps,
		r.file, former, " --authority-file "+shell.Quote(r.file), "")
	return nil
}

// finishAll makes all members stop trusting the former CA, unless that would lock out a member or client.
func (r *rotation) finishAll(ctx context.Context) error {
	behind := func(a *certificate.Authority, s *bootstrap.Survey) []string {
		return names(s, func(m bootstrap.Surveyed) bool { return !a.Signed(m.Certificate) })
	}
	var a *certificate.Authority
	var s *bootstrap.Survey
	var err error
	pause.Until(ctx, switchInterval, surveyTimeout, func() bool {
		a, s, err = r.survey(ctx)
		return err != nil || len(behind(a, s)) == 0
	})
	if err != nil {
		return err
	}
	rotating := names(s, func(m bootstrap.Surveyed) bool { return m.Rotating })
	if len(rotating) == 0 {
		fmt.Fprintln(r.out, "No rotation is in progress: no member trusts a former CA.")
		return nil
	}
	if left := behind(a, s); len(left) > 0 && a.Rotating() {
		return fmt.Errorf("the new CA is missing on %s: 'kvorum cert rotate%s' prints the command to run there",
			strings.Join(left, ", "), r.member.String())
	} else if len(left) > 0 {
		return fmt.Errorf("this member does not have the new CA: run 'kvorum cert rotate' on %s", rotating[0])
	}
	var clients []string
	for _, m := range s.Members {
		clients = append(clients, m.FormerClients...)
	}
	slices.Sort(clients)
	if len(clients) > 0 && !r.force {
		return fmt.Errorf("clients are connected with certificates of the former CA; give them new ones, or add "+
			"--force to disconnect them:\n  %s", strings.Join(slices.Compact(clients), "\n  "))
	}
	if err := s.Finish(ctx); err != nil {
		return fmt.Errorf("some members still trust the former CA; run this command again: %w", err)
	}
	fmt.Fprintf(r.out, "No member trusts the former CA any more. Clients and proxies that have the former ca.crt "+
		"keep working,\nbut still trust that CA: replace their copies with %s.\n",
		certificate.ClientFile(filepath.Dir(a.File())))
	return nil
}
