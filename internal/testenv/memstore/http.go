package memstore

import (
	"net/http/httptest"
	"strings"

	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/frontend/router"
)

// Routes returns a function that passes a request, such as "GET /api/v1/locks", to the routes of a module. It
// fails the test unless the response has the wanted status.
func (s *Store) Routes(m route.Module) func(request, body string, want int) *httptest.ResponseRecorder {
	handler := router.Router{Conn: s.Conn, Routes: m.Routes()}.Handler()
	return func(request, body string, want int) *httptest.ResponseRecorder {
		s.t.Helper()
		method, target, _ := strings.Cut(request, " ")
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequest(method, target, strings.NewReader(body)))
		if response.Code != want {
			s.t.Fatalf("%.200s: status %d, want %d: %s", request, response.Code, want, response.Body)
		}
		return response
	}
}
