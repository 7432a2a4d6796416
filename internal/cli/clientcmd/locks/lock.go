package locks

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/kv"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/feature/lock"
)

// The commands lock and elect have two implementations. As etcdctl, they use the client library's recipes and behave
// like etcd's. Otherwise they use package lock, which has the same key layout.

// LockCommand returns the command lock.
func LockCommand(a *cli.App) *cobra.Command {
	var h Holder
	cmd := &cobra.Command{
		Use:   "lock <name> [command...]",
		Short: "Hold a lock until interrupted, or while a command runs",
		Long: `Acquire a lock, and hold it until interrupted or until the given command ends.
Without a command, the key of the lock is printed. Write -- before a command with
flags.

`,
		Example: `
{{program}} lock backup                       # until ^C
{{program}} lock backup ./backup.sh           # on one machine at a time
{{program}} lock backup --ttl=60 -- rsync -a /data host:`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return exit.BadArgsf("lock takes a lock name argument and an optional command to execute")
			}
			if h.TTL <= 0 {
				return exit.BadArgsf("--ttl must be a positive number of seconds")
			}
			h.Name, h.Command = args[0], args[1:]
			if a.Called != cli.Etcdctl {
				if h.Limit < 1 || h.Limit > lock.LimitMax {
					return exit.BadArgsf("--limit must be a number from 1 to %d", lock.LimitMax)
				}
				return runHolder(a, cmd, &h)
			}
			return inSession(a, cmd, args[0], h.TTL, func(ctx context.Context, s *concurrency.Session) error {
				m := concurrency.NewMutex(s, h.Name)
				if err := m.Lock(ctx); err != nil {
					return err
				}
				if len(h.Command) > 0 {
					return runLocked(cmd, m, h.Command)
				}
				return hold(ctx, a, cmd, s, m.Key(), "session expired")
			})
		},
	}
	cli.SecondsVar(cmd.Flags(), &h.TTL, "ttl", 10, "seconds after which a holder that cannot reach the cluster loses the lock")
	if a.Called == cli.Etcdctl {
		cmd.Long += `The exit code is that of the command. It keeps running if the lock is lost, so the
protected resource should reject outdated holders: the command finds the key of the
lock in ETCD_LOCK_KEY, and in ETCD_LOCK_REV a revision that increases with each holder.`
		return cmd
	}
	cmd.Long += Help
	cmd.Example += `
{{program}} lock backup --wait 0 ./backup.sh  # unless it is running already
{{program}} lock builds --limit 3 make        # on three machines at a time
{{program}} lock report --wait 0 --min-hold 30s ./report.sh  # from cron, once for all machines`
	cmd.Flags().Var(&h.minHold, "min-hold", "keep the lock for at least this long, even if the command ends earlier")
	cmd.Flags().IntVar(&h.Limit, "limit", 1, "number of clients that may hold the lock at the same time")
	h.Register(cmd.Flags())
	return cmd
}

func runHolder(a *cli.App, cmd *cobra.Command, h *Holder) error {
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		if err := a.NoTable(); err != nil {
			return err
		}
		h.Timeout, h.Notices = a.CommandTimeout, cli.TerminalOf(cmd)
		h.Print = func(r *pb.RangeResponse) error { return a.Print(cmd, holderOutput((*clientv3.GetResponse)(r))) }
		return h.Run(ctx, cmd, s.Store)
	}, cli.Needs(rights.Write(rights.Lock(h.Name))), cli.NoDeadline, cli.Outlasting(h.outlasts))
}

// runLocked runs a command until it ends. An interrupt must not release the
// lock while the command is still running.
func runLocked(cmd *cobra.Command, m *concurrency.Mutex, command []string) error {
	var guard child.Guard
	defer guard.Close()
	err := guard.Run(context.Background(), child.Command{
		Args:  command,
		Env:   []string{"ETCD_LOCK_KEY=" + m.Key(), fmt.Sprintf("ETCD_LOCK_REV=%d", m.Header().GetRevision())},
		Stdin: cmd.InOrStdin(), Stdout: cmd.OutOrStdout(), Stderr: cmd.ErrOrStderr(),
		Attached: true, // as with etcd's etcdctl
	})
	if errors.As(err, new(*child.ExitError)) {
		return &exit.Failure{Code: exitCode(err), Etcdctl: exitCode(err), Err: err}
	}
	if err != nil {
		return &exit.Failure{Code: exit.Error, Err: err}
	}
	return nil
}

// ElectCommand returns the command elect.
func ElectCommand(a *cli.App) *cobra.Command {
	var listen bool
	h := Holder{TTL: 60}
	cmd := &cobra.Command{
		Use:   "elect <name> [proposal]",
		Short: "Take part in a leader election, or observe it",
		Long: `Campaign for leadership, then lead until interrupted. Observers see the proposal.
With --listen, print the proposal of the current leader and of each new one.`,
		Example: `
{{program}} elect primary "$(hostname)"
{{program}} elect primary --listen`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if a.Called != cli.Etcdctl && len(args) > 2 && cmd.ArgsLenAtDash() == 2 {
				args, h.Command = args[:2], args[2:]
			}
			switch {
			case len(args) != 1 && len(args) != 2:
				return exit.BadArgsf("elect takes one election name argument and an optional proposal argument")
			case listen && len(args) == 2:
				return exit.BadArgsf("proposal given but -l is set")
			case !listen && len(args) == 1:
				return exit.BadArgsf("no proposal argument but -l not set")
			case h.TTL <= 0:
				return exit.BadArgsf("--ttl must be a positive number of seconds")
			case !listen && a.Called != cli.Etcdctl:
				h.Name, h.Value = args[0], args[1]
				return runHolder(a, cmd, &h)
			case a.Called != cli.Etcdctl:
				return runListener(a, cmd, args[0])
			}
			return inSession(a, cmd, args[0], h.TTL, func(ctx context.Context, s *concurrency.Session) error {
				e := concurrency.NewElection(s, args[0])
				if listen {
					return observe(ctx, a, cmd, e)
				}
				if err := e.Campaign(ctx, args[1]); err != nil {
					return err
				}
				return hold(ctx, a, cmd, s, e.Key(), "elect: session expired")
			})
		},
	}
	cmd.Flags().BoolVarP(&listen, "listen", "l", false, "observe the election without taking part")
	if a.Called != cli.Etcdctl {
		cmd.Use += " [-- command...]"
		cmd.Long += "\nWith a command, run it while leading, and resign when it ends.\n\n" + Help
		cmd.Example += `
{{program}} elect primary "$(hostname)" --ttl 10 -- ./scheduler`
		cli.SecondsVar(cmd.Flags(), &h.TTL, "ttl", h.TTL, "seconds after which a leader that cannot reach the cluster is replaced")
		h.Register(cmd.Flags())
	}
	return cmd
}

func observe(ctx context.Context, a *cli.App, cmd *cobra.Command, e *concurrency.Election) error {
	for r := range e.Observe(ctx) {
		if err := a.Print(cmd, holderOutput(r)); err != nil {
			return err
		}
	}
	if ctx.Err() == nil {
		return &exit.Failure{Code: exit.Error, Err: errors.New("elect: observer lost")}
	}
	return nil
}

// inSession runs do with a session and closes it, which releases its locks at
// once.
func inSession(a *cli.App, cmd *cobra.Command, name string, ttl int64, do func(context.Context, *concurrency.Session) error) error {
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		if err := a.NoTable(); err != nil {
			return err
		}
		granting, cancel := context.WithTimeout(ctx, a.CommandTimeout)
		defer cancel()
		lease, err := s.Grant(granting, ttl)
		if err != nil {
			return err
		}
		session, err := concurrency.NewSession(s.Client, concurrency.WithLease(lease.ID))
		if err != nil {
			return err
		}
		if err := do(ctx, session); err != nil {
			select {
			case <-session.Done(): // the lease has expired, and the cluster may be out of reach
			default:
				_ = session.Close() // if this fails, the lease expires
			}
			return err
		}
		return session.Close()
	}, cli.Needs(rights.Write(rights.Lock(name))), cli.NoDeadline)
}

// hold prints the key of a lock or leader, and waits until it is interrupted,
// or until the session expires, which is an error with the text lost.
func hold(ctx context.Context, a *cli.App, cmd *cobra.Command, s *concurrency.Session, key, lost string) error {
	r, err := s.Client().Get(ctx, key)
	if err != nil {
		return err
	}
	if len(r.Kvs) > 0 {
		if err := a.Print(cmd, holderOutput(r)); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.Done():
		}
	}
	return &exit.Failure{Code: exit.Error, Err: errors.New(lost)}
}

// holderOutput returns the response with the key of a lock or leader.
func holderOutput(r *clientv3.GetResponse) printer.Output {
	ans := kv.GetOutput((*pb.RangeResponse)(r), false)
	ans.Table = nil // as in etcdctl
	return ans
}
