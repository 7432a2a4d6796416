# The commands, flags and marks that 0.10.0 has added.
serve m1
await 'kvorum quota set /unused/ --keys 1'
kvorum put /c/pool 1

section "the stages of a folder"
exact 'kvorum release stages /c/ 1,100% --observe 2m --tolerate 1'
shape 'kvorum release stages /c/ -w json'
exact 'kvorum release stages /c/ none'

section "snapshots"
exits 'kvorum snapshot save - >$PRIVATE/piped.db && kvorum snapshot status $PRIVATE/piped.db'

section "a reload that is due" # user.kvorum.run (6d67c31c)
mkdir "$PRIVATE/rendered"
echo '{{key "pool"}}' >"$PRIVATE/template"
mark() { python3 -c 'import os, sys; os.setxattr(sys.argv[1], sys.argv[2], b"1")' "$PRIVATE/$1" "$2"; }
reloads() { # prints how often the command runs
	: >"$PRIVATE/reloads"
	kvorum sync /c/ "$@" --once --exec "echo >>$PRIVATE/reloads" >/dev/null && wc -l <"$PRIVATE/reloads"
}
files() { reloads "$PRIVATE/files"; }
template() { reloads --template "$PRIVATE/template:$PRIVATE/rendered/conf"; }
exact 'files; files; mark files user.kvorum.run; files; files'
exact 'template; template; mark rendered user.kvorum.run.conf; template; template'
