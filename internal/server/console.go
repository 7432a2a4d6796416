package server

import (
	"io/fs"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/api/console"
)

// consoleFiles returns the pages of the console, or nil if only its API is served.
func consoleFiles(s *config.Server) fs.FS {
	if s.Console == "api" {
		return nil
	}
	return console.Files()
}
