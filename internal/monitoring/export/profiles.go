package export

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"strconv"
	"strings"
	"time"
)

// This file serves the profiles of this process like net/http/pprof, whose import would add them
// to http.DefaultServeMux: there, a program that embeds a server might show them to everyone.

// ProfilesPath is the path below which profiles are served.
const ProfilesPath = "/debug/pprof/"

// RegisterProfiles adds the profiles to mux.
func RegisterProfiles(mux *http.ServeMux) {
	mux.HandleFunc(ProfilesPath, serve)
	mux.HandleFunc(ProfilesPath+"profile", recording("profile", 30*time.Second, func(w http.ResponseWriter) (func(), error) {
		return pprof.StopCPUProfile, pprof.StartCPUProfile(w)
	}))
	mux.HandleFunc(ProfilesPath+"trace", recording("trace", time.Second, func(w http.ResponseWriter) (func(), error) {
		return trace.Stop, trace.Start(w)
	}))
	// Profiles contain the names of functions, so there is nothing to look up.
	mux.HandleFunc(ProfilesPath+"symbol", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "num_symbols: 0\n") })
}

// serve serves a profile by its name, or the list of them.
func serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	name := strings.TrimPrefix(r.URL.Path, ProfilesPath)
	if name == "" {
		list(w)
		return
	}
	p := pprof.Lookup(name)
	if p == nil {
		http.Error(w, "unknown profile", http.StatusNotFound)
		return
	}
	if r.FormValue("seconds") != "" {
		http.Error(w, "only profile and trace accept a duration: take "+name+" twice, and compare them with go tool pprof -diff_base", http.StatusBadRequest)
		return
	}
	if collect, _ := strconv.Atoi(r.FormValue("gc")); name == "heap" && collect > 0 {
		runtime.GC()
	}
	debug, _ := strconv.Atoi(r.FormValue("debug"))
	if debug != 0 {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	} else {
		attach(w, name)
	}
	_ = p.WriteTo(w, debug) // the client may have disconnected
}

func attach(w http.ResponseWriter, name string) {
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Disposition", `attachment; filename="`+name+`"`)
}

// recording serves what start writes until stop is called, after the seconds of the request.
func recording(name string, otherwise time.Duration, start func(http.ResponseWriter) (stop func(), err error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		period := otherwise
		if seconds, err := strconv.ParseFloat(r.FormValue("seconds"), 64); err == nil && seconds > 0 {
			period = time.Duration(seconds * float64(time.Second))
		}
		attach(w, name)
		stop, err := start(w)
		if err != nil { // another one is being recorded
			w.Header().Del("Content-Disposition")
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		defer stop()
		select {
		case <-time.After(period):
		case <-r.Context().Done():
		}
	}
}

func list(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	fmt.Fprint(w, "<!doctype html><title>Profiles</title><h1>Profiles</h1><ul>")
	for _, p := range pprof.Profiles() {
		fmt.Fprintf(w, `<li><a href="%s?debug=1">%s</a> %d`, url.PathEscape(p.Name()), html.EscapeString(p.Name()), p.Count())
	}
	fmt.Fprint(w, `<li><a href="profile?seconds=10">profile</a> of the CPU time of ten seconds<li><a href="trace?seconds=1">trace</a> of a second</ul>`)
}
