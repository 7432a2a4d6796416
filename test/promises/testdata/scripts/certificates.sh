# The list of certificates, at a cluster whose clients have none.
serve m1
exits 'kvorum cert list'
json 'kvorum cert list -w json'
request GET /api/v1/certificates
