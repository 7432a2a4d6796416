package cli

import (
	"errors"

	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/cli/exit"
)

// AllKeys is the flag --all-keys of a command that changes a range of keys, or permits that. The empty prefix selects the whole
// store, but in a script it usually comes from a variable that is not set. So it requires the flag, except under the name etcdctl.
type AllKeys struct{ isAllowed bool }

// Register adds the flag. etcdctl accepts it too, because the remedies in errors contain it.
func (k *AllKeys) Register(a *App, fs *pflag.FlagSet) {
	fs.BoolVar(&k.isAllowed, "all-keys", a.Called == Etcdctl, "allow a range that covers the whole store")
	fs.Lookup("all-keys").Hidden = a.Called == Etcdctl
}

// Require returns an error unless the flag is set. effect says what the command would do.
func (k *AllKeys) Require(effect string) error {
	if k.isAllowed {
		return nil
	}
	return &exit.Failure{
		Code: exit.BadArgs,
		Err:  errors.New(effect + "; add --all-keys if you mean that"),
		Hint: "Otherwise name a prefix such as /config/, and check that the variables in the command are set.",
	}
}
