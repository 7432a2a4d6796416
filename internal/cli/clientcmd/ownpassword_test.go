package clientcmd

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/exit"
)

func TestUser_ChangesOnlyItsOwnPassword(t *testing.T) {
	c := startSecured(t)
	c.addUser("ann")
	c.addUser("bob")
	c.expect("ann", "user passwd bob --interactive=false < new", int(exit.Permission), "requires the role root")

	// A valid login is not enough: the request must contain the current password.
	for body, want := range map[string]string{
		`{"password":"wrong","new_password":"new"}`: "authentication failed",
		`{"new_password":"new"}`:                    "authentication failed",
		`{"password":"pw","new_password":""}`:       "must not be empty",
	} {
		r, err := http.Post(strings.Replace(c.endpoint, "//", "//ann:pw@", 1)+"/api/v1/password", "", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(r.Body)
		r.Body.Close()
		if r.StatusCode/100 != 4 || !strings.Contains(string(text), want) {
			t.Errorf("%s: %s %s", body, r.Status, text)
		}
	}

	c.expect("ann", "user passwd ann --interactive=false < new", 0, "Password updated")
	c.must("", "--user=ann:new user get ann")
	c.must("bob", "user get bob")
	if code, _, _ := c.run(t.Context(), "ann", "user get ann"); code == 0 {
		t.Error("the old password still works")
	}
}
