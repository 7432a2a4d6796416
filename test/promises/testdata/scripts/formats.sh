# The formats of configuration files, and the templates and checks of "sync".
serve m1
mkdir files
cd files
printf 'web:\n  servers:\n    - url: a\n    - url: b\n  version: 1.10\n' >a.yaml
printf '[db]\nport = 5432\n' | tee a.toml >a.ini
printf 'db.port=5432\n' >a.properties
printf 'PORT=5432 # a comment\n' >a.env
printf '[{"key":"old/a","flags":0,"value":"MQ=="}]\n' >consul.json
for format in yaml toml ini properties env; do
	exact "kvorum apply a.$format /$format/ >/dev/null && kvorum get --prefix /$format/"
done
exact 'kvorum apply consul.json /consul/ --strip-prefix old/ >/dev/null && kvorum get --prefix /consul/'
exact 'kvorum export /yaml/ --nested'
exact 'kvorum export /yaml/ --nested --format json'
exact 'kvorum export /toml/ --format env --env-prefix APP_ --no-revision'

echo '{{range keys "web/servers/"}}{{.Value}};{{end}}{{keyOr "missing" "x"}}' >own.tmpl
echo '{{getv "/web/version"}} {{toUpper "a"}}' >confd.tmpl
exact 'kvorum sync /yaml/ --template own.tmpl:own --mode 0640 --once >/dev/null && stat -c %a own && cat own'
exact 'kvorum sync /yaml/ --template own.tmpl:rejected --check false --once >/dev/null || cat rejected'
mkdir -p confd/conf.d confd/templates
cp confd.tmpl confd/templates
printf '[template]\nsrc = "confd.tmpl"\ndest = "%s/out"\nprefix = "/yaml"\nkeys = ["/web"]\n' "$PWD" >confd/conf.d/a.toml
exact 'kvorum sync --confd confd --once >/dev/null && cat out'
