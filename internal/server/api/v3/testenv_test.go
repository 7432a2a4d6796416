package v3

import _ "github.com/kvorum/kvorum/internal/testenv" // isolates the tests from their caller
