# After one release of a subfolder, the pipeline of the outer folder skips the edits of its file, and reports success.
# wrong in: 0.7.0
serve m1
await 'kvorum quota set /unused/ --keys 1'
kvorum apply - /c/ --message first <<<'db: {host: db1}'
kvorum apply - /c/db/ --message hotfix <<<'host: db2'
kvorum apply - /c/ --message merge <<<'db: {host: db3}'
[ "$(kvorum get /c/db/host --print-value-only)" = db3 ] || wrong "the edit was skipped"
