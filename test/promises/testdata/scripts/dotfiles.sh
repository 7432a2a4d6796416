# Dot files, and the parameters of polls.
serve m1
newest_format m1
mkdir "$PRIVATE/in"
echo A=1 >"$PRIVATE/in/.env"
echo 1 >"$PRIVATE/in/pool"
exits 'kvorum apply $PRIVATE/in /c/ --dotfiles --message first'
exact 'kvorum get --prefix /c/'
exits 'kvorum export /c/ $PRIVATE/exported --dotfiles'
exits 'kvorum sync /c/ $PRIVATE/synced --once --dotfiles --exec true --health true --health-wait 5s'
exact 'cat $PRIVATE/{exported,synced}/.env'

section "by HTTP"
status POST '/api/v1/folder?prefix=/c/&machine=web&wait=0&failed=true'
status GET '/api/v1/folder?prefix=/lost/&since=1000000&wait=50ms'
