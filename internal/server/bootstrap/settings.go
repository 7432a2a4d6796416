package bootstrap

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

// "kvorum join-token" has the CA but no login, so it asks the member on its machine for its settings at the peer port.
const settingsPath = "/settings"

// equalSettings returns the settings that should be equal on all members, by name. Passwords are hidden.
func (o HandlerOptions) equalSettings() map[string]any {
	values := map[string]any{}
	for _, s := range o.Settings() {
		if s.Equal {
			values[s.Name] = s.Value
		}
	}
	return values
}

// EqualSettings requests the settings that should be equal on all members from one of those at Join. It uses only that
// option.
func (o EnrollOptions) EqualSettings(ctx context.Context, a *certificate.Authority) (values map[string]any, errs error) {
	own, err := a.IssueMember(time.Now())
	if err != nil {
		return nil, err
	}
	config, err := memberTLS(own, a.Trusted())
	if err != nil {
		return nil, err
	}
	for _, address := range o.Join {
		one, cancel := context.WithTimeout(ctx, ownTimeout)
		_, body, err := exchange(one, dialTLS(resolve.Dial, config), address, http.MethodGet, settingsPath, nil)
		cancel()
		if err == nil {
			err = json.Unmarshal(body, &values)
			return values, err
		}
		errs = errors.Join(errs, err)
	}
	return nil, errs
}
