# With -w json, some commands print sentences and report success, so the program that reads their output fails.
# wrong in: 0.1.0 0.2.0 0.4.0 0.5.0 0.6.0
# excuses: : kvorum (defrag|version) -w json => prints
serve m1
for command in defrag version; do
	[[ "$(kvorum $command -w json)" == '{'* ]] || wrong "$command ignored -w json"
done
