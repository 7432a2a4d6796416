# The stages of a folder, and a snapshot on standard output.
serve m1
newest_format m1
kvorum put /c/pool 1

section "the stages of a folder"
exact 'kvorum release stages /c/ 1,100% --observe 2m --tolerate 1'
json 'kvorum release stages /c/ -w json'
exact 'kvorum release stages /c/ none'

section "snapshots"
exits 'kvorum snapshot save - >$PRIVATE/piped.db && kvorum snapshot status $PRIVATE/piped.db'
