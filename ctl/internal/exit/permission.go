package exit

import (
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/internal/base/shell"
	"github.com/kvorum/kvorum/internal/client/coord"
)

// NeedsPermission adds a hint to a denied request of a command whose keys the user has not named: which permission,
// "read" or "readwrite", it needs on which prefix. Other errors are returned unchanged.
func NeedsPermission(err error, permission, prefix string) error {
	return NeedsGrants(err, permission, "the prefix "+prefix, shell.Quote(prefix)+" --prefix")
}

// NeedsGrants is NeedsPermission for any subject. Each grant is the last arguments of a "role grant-permission".
func NeedsGrants(err error, permission, subject string, grants ...string) error {
	if !coord.Is(err, rpctypes.ErrPermissionDenied) {
		return err
	}
	hint := fmt.Sprintf("The user needs %s permission on %s. To grant it to one of its roles:", permission, subject)
	for _, grant := range grants {
		hint += fmt.Sprintf("\n  %s --user root role grant-permission ROLE %s %s", cli.Program, permission, grant)
	}
	return &Failure{Code: Permission, Err: rpctypes.ErrPermissionDenied, Hint: hint}
}
