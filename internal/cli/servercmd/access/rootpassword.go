package access

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/crypto/bcrypt"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
)

// resetTimeout is how long reset-root-password waits for a running server.
const resetTimeout = 30 * time.Second

// ResetRootPasswordCommand returns the command reset-root-password.
func ResetRootPasswordCommand(*cli.App) *cobra.Command {
	var member local.DataFlags
	c := cli.Narrated(&cobra.Command{
		Use:   "reset-root-password",
		Short: "Reset the password of root to a random one, without logging in",
		Long: `Reset the password of the user root to a random one, and print it.

Run it on the machine of any member with data, as the owner of its data directory. It needs no
login and no restart. If the server is stopped, the password takes effect when it has started.
Afterwards, "kvorum user passwd root" sets a password of your choice.`,
		Example: "kvorum reset-root-password\nkvorum reset-root-password --data-dir /var/lib/kvorum/m1",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			local.KeepFilesPrivate()
			dir, err := member.LiveDataDir()
			if err != nil {
				return err
			}
			switch id, err := bootstrap.ReadIdentity(dir); {
			case err != nil:
				return err
			case id.Member == 0:
				return fmt.Errorf("%s is not the data directory of a member: set --name or --data-dir as for the "+
					"server", dir)
			case id.Witness:
				return fmt.Errorf("%s belongs to a witness, which has no users: run this command on another member",
					dir)
			}
			password := rand.Text()
			hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.DefaultCost)
			if err != nil {
				return err
			}
			if err := bootstrap.RequestRootPassword(dir, hash, func(file string) error {
				return giveToOwnerOf(dir, file)
			}); err != nil {
				return err
			}
			if err := awaitRootPassword(c, dir); err != nil {
				return err
			}
			cli.SetResult(c, cli.Object{"password": password})
			fmt.Fprintln(c.OutOrStdout(), cli.Secret(c, password))
			return nil
		},
	})
	member.Add(c)
	return c
}

// awaitRootPassword waits until the server has set the password, unless it is stopped.
func awaitRootPassword(c *cobra.Command, dir string) error {
	if d, err := bootstrap.ReadStopped(dir); err == nil {
		fmt.Fprintln(c.ErrOrStderr(), "The server is stopped. This is the password of root once it has started:")
		return d.Close()
	}
	end := time.Now().Add(resetTimeout)
	for ; c.Context().Err() == nil && time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if pending, err := bootstrap.RootPasswordResult(dir); !pending {
			return err
		}
	}
	return errors.Join(
		errors.New("the server has not confirmed the new password: check that it runs this version and that the "+
			"cluster has a quorum, and try again"),
		bootstrap.FinishRootPassword(dir, nil),
	)
}

// giveToOwnerOf makes a file that root has written readable for the server. Unlike KeepOwner, it leaves the other
// files alone, which a running server creates and deletes.
func giveToOwnerOf(dir, file string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	uid, gid, err := local.OwnerOf(dir)
	if err != nil {
		return err
	}
	return os.Lchown(file, uid, gid)
}
