# An .env export has backslashes that only a shell removes, so Node reads another value.
# wrong in: 0.2.0 0.4.0 0.5.0 0.6.0 0.7.0 0.8.0
# excuses: ^kvorum export / --format env; with \[/c/db/port="\{\\"n\\":1\.0\}".*, output =>
serve m1
kvorum put /c/password 'pa$5"word'
kvorum export /c/ c.env
[ "$(node --env-file=c.env -p process.env.PASSWORD)" = 'pa$5"word' ] || wrong "Node reads another password"
