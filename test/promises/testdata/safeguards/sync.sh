# sync runs the command that its earlier run has marked as due with user.kvorum.run (6d67c31c).
serve m1
kvorum put /c/pool 1
mkdir "$PRIVATE/rendered"
echo '{{key "pool"}}' >"$PRIVATE/template"
mark() { python3 -c 'import os, sys; os.setxattr(sys.argv[1], sys.argv[2], b"1")' "$PRIVATE/$1" "$2"; }
reloads() { # prints how often the command runs
	: >"$PRIVATE/reloads"
	kvorum sync /c/ "$@" --once --exec "echo >>$PRIVATE/reloads" >/dev/null && wc -l <"$PRIVATE/reloads"
}
files() { reloads "$PRIVATE/files"; }
template() { reloads --template "$PRIVATE/template:$PRIVATE/rendered/conf"; }

runs=$(files; files; mark files user.kvorum.run; files; files)
[ "$(xargs <<<"$runs")" = "1 0 1 0" ] || wrong "for files, the command ran $runs times"
runs=$(template; template; mark rendered user.kvorum.run.conf; template; template)
[ "$(xargs <<<"$runs")" = "1 0 1 0" ] || wrong "for a template, the command ran $runs times"
