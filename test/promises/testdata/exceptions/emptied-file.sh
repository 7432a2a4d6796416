# After the store was replaced by an empty one, sync empties a working file and succeeds.
# wrong in: 0.2.0 0.5.0
serve m1
serve empty
kvorum put /lb/a 10.0.0.1:80
echo '{{range keys ""}}server {{.Value}};{{end}}' >template
kvorum sync /lb/ --template template:lb.conf --once
kvorum sync /lb/ --template template:lb.conf --once --endpoints "${client[empty]}" || true
grep -q server lb.conf || wrong "the file has lost its servers"
