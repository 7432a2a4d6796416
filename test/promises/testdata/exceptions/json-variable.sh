# Some commands print sentences although a flag or variable selects JSON, so the program that reads their output fails.
# wrong in: 0.6.0
# if you: select JSON with `-w` or [a variable](docs/output.md), but parse sentences of a command that ignored that
[[ "$(kvorum version -w json)" == '{'* ]] || wrong "the flag was ignored"
[[ "$(KVORUM_WRITE_OUT=json kvorum version)" == '{'* ]] || wrong "the variable was ignored"
