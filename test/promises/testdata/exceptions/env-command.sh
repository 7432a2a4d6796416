# A stored value runs as a command in the shell that reads an .env export.
# wrong in: 0.2.0
serve m1
kvorum put /c/random 'a[$(touch ran)]'
kvorum export /c/ c.env || exit 0
bash -c '. ./c.env' || true
[ ! -e ran ] || wrong "the value was run"
