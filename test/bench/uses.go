package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/kvorum/kvorum/test/bench/internal/users/driver"
)

// A use is an operation that a number of users repeat.
type use struct {
	operation string
	users     int
}

var operations = []string{
	driver.Put, driver.Get, driver.Update, driver.Lock, driver.Contend, driver.Enqueue, driver.Batch, driver.Job,
	driver.HTTPPut, driver.HTTPGet,
}

func (u use) String() string {
	if u.users == 1 {
		return u.operation + ", 1 user"
	}
	return fmt.Sprintf("%s, %d users", u.operation, u.users)
}

func (u use) isHTTP() bool { return u.operation == driver.HTTPPut || u.operation == driver.HTTPGet }

func (u use) isQueue() bool {
	return u.operation == driver.Enqueue || u.operation == driver.Batch || u.operation == driver.Job
}

// parseUses parses the value of --uses. An empty text selects all.
func parseUses(text string) (all []use, _ error) {
	items := operations
	if text != "" {
		items = strings.Split(text, ",")
	}
	for _, item := range items {
		operation, count, hasCount := strings.Cut(item, ":")
		users, err := strconv.Atoi(count)
		switch {
		case !slices.Contains(operations, operation):
			return nil, fmt.Errorf("--uses: %q is not one of %s", operation, strings.Join(operations, ", "))
		case !hasCount && operation == driver.Contend:
			all = append(all, use{operation, 10}, use{operation, 150})
		case !hasCount && operation == driver.Batch:
			all = append(all, use{operation, 1})
		case !hasCount:
			all = append(all, use{operation, 1}, use{operation, 32}, use{operation, 300})
		case err != nil || users < 1:
			return nil, fmt.Errorf("--uses: %q is not a positive number of users", count)
		default:
			all = append(all, use{operation, users})
		}
	}
	return all, nil
}
