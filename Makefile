# Everything requires only Go, except browser, clients, compat, etcd-releases, helm, kubernetes, lint, monitoring, release and vm,
# which print what they need, and release-upload. Without a JDK, packages omits the client for Java.

# The one build configuration: that of the README, the tests, the benchmarks and the packages.
export CGO_ENABLED := 0

GO       ?= go
CAMPAIGN  = KVORUM_TIER=campaign $(GO) test -tags process -count=1 -timeout 0
CRASH    ?= 300
FUZZTIME ?= 10s
SEED     ?= 1
RUNS     ?= 2000
MUTANTS  ?= .
SHORT    ?= -short
COVER    ?= -fuzz .
PACKAGES ?= ./...
VM       ?= .
KUBE     ?= bin/kube/bin
FULL     ?= busy waiting computing

# Packages are built with the tested Go, so that a commit always yields the same bytes. Go downloads it unless it is installed.
PACKAGE = GOTOOLCHAIN=go$(shell cat .go-version) $(GO) run -C tools ./release -out ../dist $(if $(PLATFORMS),-platforms $(PLATFORMS))

# CI runs the race detector for the packages with the most concurrency.
RACE_PACKAGES = $(addprefix ./internal/,transport/rpc connect/failover server/storage/watch $(addprefix server/consensus/,peer replica wal))

# The campaign runs it for every package with tests, except these:
#   - test, its helpers, examples and cmd/kvorum mostly drive other processes, in which it sees nothing.
#   - clientcmd, its bench and kvorumtest run commands beside other clients in one process, and each sets gRPC's global logger.
#   - archive takes over four minutes with it.
#   - testenv checks the signals that children inherit, and the C library reserves one of them.
#   - The others have no concurrency.
RACE_EXCLUDED = test/.*|examples|cmd/kvorum|kvorumtest|internal/(cli/clientcmd(/bench)?|backup/.*|testenv(/(linear|load|port|program))?|config|protocol/.*|feature/release/(plan|folder))
RACE_ALL = $(shell $(GO) list -tags process -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... | grep -vxE "$$($(GO) list -m)/($(RACE_EXCLUDED))")

# The race detector needs cgo; pebblegozstd leaves out the C library that would come with it.
RACE = -race -tags process,invariants,pebblegozstd $(RACE_PACKAGES)

.PHONY: build check vet vet-all tools-test test full campaign campaign-tests race race-all race-compile invariants fuzz h2spec proto console lint browser monitoring compat etcd-releases kubernetes helm crash hostile upgrade sim world mutants bench run cluster clients packages packages-test packages-reproduce release release-upload rename vm

build: ## the binary, with links named etcd, etcdctl and etcdutl
	$(GO) build -o bin/kvorum ./cmd/kvorum
	ln -sf kvorum bin/etcd && ln -sf kvorum bin/etcdctl && ln -sf kvorum bin/etcdutl

check: vet tools-test ## required for every commit: format, vet, staticcheck, import rules
	$(GO) test ./test/repository

vet: bin/staticcheck ## format, vet and staticcheck
	@unformatted=$$(gofmt -l $$(git ls-files '*.go')); test -z "$$unformatted" || { echo "run gofmt -w on:" $$unformatted; exit 1; }
	$(GO) vet -tags process ./...
	bin/staticcheck -tags process ./...

# For another system and processor, vet compiles all dependencies again, which takes half as long without optimization.
vet-all: ## vet with the other build tags, and for macOS
	$(GO) vet ./...
	$(GO) vet -tags process,invariants $$(git grep -l '^//go:build.*invariants' -- '*.go' | sed 's|\(.*\)/.*|./\1|' | sort -u)
	GOOS=darwin GOARCH=arm64 $(GO) vet -tags process -gcflags='all=-N -l -dwarf=false' $$($(GO) list ./... | grep -vE '/(test|testenv)/')

tools-test:
	$(GO) test -C tools -count=1 -timeout 0 ./bundle ./clients ./fulltier ./internal/... ./release ./rename

bin/staticcheck: tools/go.mod
	$(GO) build -C tools -o ../bin/staticcheck honnef.co/go/tools/cmd/staticcheck

h2spec: ## the conformance tests of HTTP/2 for package rpc
	$(GO) build -C tools -o ../bin/h2spec github.com/summerwind/h2spec/cmd/h2spec
	$(GO) test -count=1 ./internal/transport/rpc -run TestH2spec -h2spec $(CURDIR)/bin/h2spec

test: ## the quick tier with its process tests, which needs only Go
	$(GO) test -tags process ./...

full: ## what the full tier adds to the quick one; needs root, curl, iproute2, nftables and the Git history
	@$(MAKE) --no-print-directory --keep-going --jobs $(FULL:%=full-%)

# The groups of packages run at the same time; tools/fulltier/groups.go explains them.
full-computing: NICE = nice -n 10
full-%:
	@arguments=$$($(GO) run -C tools ./fulltier .. $*) && KVORUM_TIER=full $(NICE) $(GO) test $$arguments

campaign: ## the checks that run nightly and before a release; needs root on Debian or Ubuntu. The targets below run parts of it
	.ci/run campaign

campaign-tests: ## the campaign tier of PACKAGES: make campaign-tests PACKAGES=./test/crash FLAGS=-exhaustive
	$(CAMPAIGN) -vet=off -p 1 $(PACKAGES) $(FLAGS)

# By default, each test binary would sleep for a second before it exits, so that its remaining goroutines can finish a report.
race: ## the race detector for RACE_PACKAGES; SHORT= adds the tests without concurrency, and uses full sizes
	CGO_ENABLED=1 GORACE="atexit_sleep_ms=100 $$GORACE" KVORUM_TIER=full $(GO) test $(SHORT) -vet=off -timeout 1h $(RACE)

# Package table is slow, so it starts first instead of running alone at the end.
race-all: RACE_PACKAGES = ./internal/server/storage/state/internal/table $(RACE_ALL)
race-all: race ## the same for nearly all packages

race-compile: ## fills the build cache for race
	CGO_ENABLED=1 $(GO) list -export -test $(RACE) >/dev/null

invariants: ## the consistency checks of the store and of Pebble's file system, for the tests that race omits or shortens
	$(GO) test -vet=off -tags invariants $(addprefix ./internal/server/,storage/state storage/state/internal/mvcc storage/watch consensus/replica consensus/wal)

fuzz: ## each fuzz target for FUZZTIME: a duration, or a number of inputs such as 1000x. COVER selects the code whose coverage guides it
	@mkdir -p bin; cache=$$($(GO) env GOCACHE)/fuzz/$$($(GO) list -m); \
	for dir in $$(git grep -l '^func Fuzz' -- '*_test.go' | xargs -n1 dirname | sort -u); do \
		$(GO) test -c $(COVER) -o bin/fuzz.test ./$$dir && cd $$dir && targets=$$($(CURDIR)/bin/fuzz.test -test.list '^Fuzz') || exit 1; \
		for target in $$targets; do \
			echo "== $$dir $$target"; \
			$(CURDIR)/bin/fuzz.test -test.run '^$$' -test.fuzz "^$$target$$" -test.fuzztime $(FUZZTIME) -test.fuzzminimizetime 10x -test.fuzzcachedir "$$cache/$$dir" || exit 1; \
		done; \
		cd $(CURDIR); \
	done

proto: ## generate the Go code of our own .proto files
	$(GO) run -C tools ./protogen $(addprefix ../,$(wildcard internal/protocol/*/*.proto))

console: ## build the web console from console/src into internal/server/api/console/dist
	$(GO) run -C tools ./bundle ../console/src ../internal/server/api/console/dist

lint: JAVAC = javac -J-XX:TieredStopAtLevel=1 --release 17 -encoding UTF-8 -Xlint:all -Werror
lint: export PATH := $(CURDIR)/bin/python/bin:$(PATH)
lint: .ci/lint/node_modules ## linters and type checkers for the web console, the clients and the examples; needs Node.js 26, ruff, mypy and JDK 17
	.ci/lint/node_modules/.bin/eslint --config .ci/lint/eslint.config.js --max-warnings 0 --no-error-on-unmatched-pattern clients console examples test/browser test/clients .ci/lint
	node --no-warnings .ci/lint/types.js
	.ci/lint/node_modules/.bin/tsc --project .ci/lint/tsconfig.clients.json
	.ci/lint/node_modules/.bin/tsc --project .ci/lint/node
	@command -v ruff >/dev/null && command -v mypy >/dev/null || { \
		echo "ruff and mypy are not installed. With conda-forge:"; \
		echo "  micromamba create -y -p bin/python -c conda-forge mypy ruff"; exit 1; }
	env ruff check --no-cache --target-version py310 --line-length 130 --select E,F,W,B clients examples test/clients
	env MYPYPATH=clients/python/src mypy --strict --python-version 3.10 --cache-dir bin/mypy-cache clients/python/src/kvorum examples/python test/clients/testdata
	$(JAVAC) -Xdoclint:all/protected -d bin/classes/client $$(find clients/java/src -name '*.java')
	$(JAVAC) -cp bin/classes/client -d bin/classes/programs examples/java/*.java test/clients/testdata/*.java

.ci/lint/node_modules: .ci/lint/package-lock.json
	npm ci --prefix .ci/lint --silent --no-audit --no-fund
	@touch $@

clients: ## only the packages of the clients for Python, Node and Java, in dist
	$(GO) run -C tools ./clients -out ../dist

packages: ## what operators install, and the clients, in dist: make packages PLATFORMS=linux/amd64,linux/arm64
	$(PACKAGE) $(if $(VERSION),-version $(VERSION))

release: ## the packages of a tagged commit, with a chart that names IMAGE: make release TAG=v1.2.3 IMAGE=registry.example.com/kvorum
	$(PACKAGE) -publish -version '$(TAG)' -image '$(IMAGE)'
	cd dist && sha256sum --check --quiet SHA256SUMS

# The release comes last, so that its chart never names an image that is missing.
release-upload: ## publishes what "release" has built, with the same variables; needs skopeo and gh, both logged in
	cd dist && sha256sum --check --quiet SHA256SUMS
	for tag in '$(TAG)' '$(TAG)-kubeadm'; do \
		skopeo copy --all "oci-archive:dist/kvorum-$(TAG).images.tar:$$tag" "docker://$(IMAGE):$$tag" || exit 1; \
	done
	gh release create '$(TAG)' --verify-tag --title '$(TAG)' --notes 'CHANGELOG.md lists the changes. The image is $(IMAGE):$(TAG).' dist/*

rename: ## gives the Go module another path, also in generated code and documents: make rename MODULE=example.com/team/kvorum
	$(GO) run -C tools ./rename .. '$(MODULE)'
	$(MAKE) --no-print-directory proto

packages-test: PLATFORMS = linux/$(shell $(GO) env GOHOSTARCH)
packages-test: packages ## use the packages as an operator does, in a container that boots systemd; needs root on Debian or Ubuntu
	test/packages/run.sh dist

packages-reproduce: PLATFORMS = linux/$(shell $(GO) env GOHOSTARCH)
packages-reproduce: packages ## build the packages again in another folder, and compare them
	test/packages/reproduce.sh dist $(PLATFORMS)

vm: PLATFORMS = linux/amd64,linux/arm64
vm: packages ## the packages in virtual machines, and on arm64; needs root on Debian or Ubuntu, and micromamba: make vm VM=TestChart
	apt-get update -q && apt-get install -qy --no-install-recommends qemu-system-x86 qemu-user qemu-utils debootstrap debian-archive-keyring openssh-client
	test -x bin/vm/bin/kubeadm || micromamba create --yes --quiet --prefix $(CURDIR)/bin/vm --override-channels --channel conda-forge kubernetes=1.34 kubernetes-helm coredns
	PATH="$(CURDIR)/bin/vm/bin:$$PATH" $(CAMPAIGN) -v ./test/vm -run '$(VM)'

browser: ## tests of the web console in Chromium
	@command -v chromium >/dev/null || command -v google-chrome >/dev/null || { echo "installing Debian's chromium"; apt-get update -q && apt-get install -qy chromium; }
	@command -v npm >/dev/null && npm install --silent --no-save --prefix bin/axe axe-core@4.14.2 || echo "not tested: accessibility: install npm"
	$(GO) test -C test/browser -count=1 -timeout 45m .

monitoring: bin/promtool ## tests of the dashboard and the alerts in deploy/monitoring
	bin/promtool check rules deploy/monitoring/alerts.yaml
	bin/promtool test rules deploy/monitoring/alerts_test.yaml
	$(GO) test -C test/monitoring -count=1 .

bin/promtool: # the package is not installed, since it would start a server
	@mkdir -p bin
	@if command -v promtool; then ln -sf "$$(command -v promtool)" $@; else \
		echo "getting promtool from Debian's prometheus; elsewhere, install Prometheus first" && apt-get update -q && \
		cd bin && apt-get download prometheus && dpkg-deb --fsys-tarfile prometheus_*.deb | tar -xO ./usr/bin/promtool >promtool.new && \
		chmod +x promtool.new && mv promtool.new promtool && rm prometheus_*.deb; fi

compat: ## tests with unmodified clients of several versions, and comparison with a real etcd
	@command -v etcdctl >/dev/null || { echo "installing Debian's etcd-client"; apt-get update -q && apt-get install -qy etcd-client; }
	@command -v etcd >/dev/null || { echo "installing Debian's etcd-server, whose version still has the v2 API"; apt-get update -q && apt-get install -qy etcd-server; }
	@command -v npm >/dev/null || echo "not tested: Node's client: install npm"
	@/usr/bin/python3 -c 'import grpc' 2>/dev/null || echo "not tested: Python's client: apt-get install python3-grpcio"
	@/usr/bin/python3 -c 'import etcd' 2>/dev/null || echo "not tested: Python's client of v2: apt-get install python3-etcd"
	@/usr/bin/python3 -c 'import etcd3' 2>/dev/null || echo "not tested: python-etcd3: apt-get install python3-etcd3"
	@/usr/bin/python3 -c 'import etcd3gw' 2>/dev/null || echo "not tested: python-etcd3gw: apt-get install python3-etcd3gw"
	@command -v patroni >/dev/null || echo "not tested: Patroni: apt-get install patroni postgresql python3-idna"
	$(CAMPAIGN) ./test/compat ./internal/cli/clientcmd $(FLAGS)

etcd-releases: ## the swap, imports and standbys with etcd 3.4 to 3.7, also after restores and upgrades; builds 3.5 and later
	@command -v etcd >/dev/null || { echo "installing Debian's etcd-server, which is 3.4"; apt-get update -q && apt-get install -qy etcd-server; }
	$(CAMPAIGN) ./test/compat -run 'TestPast|TestImport$$|TestFollow|TestReplay|TestSwap_(RunningCluster|RollbackAndForce|ComparesAcrossCompactions)' -exhaustive

kubernetes: ## a real kube-apiserver, whose members restart and are killed; KUBE=DIR names the directory of its programs
	@PATH="$(abspath $(KUBE)):$$PATH"; command -v kube-apiserver >/dev/null && command -v kubectl >/dev/null || { \
		echo "kube-apiserver and kubectl are not installed. With conda-forge:"; \
		echo "  micromamba create -y -p bin/kube -c conda-forge kubernetes-server kubernetes-client"; exit 1; }
	PATH="$(abspath $(KUBE)):$$PATH" $(CAMPAIGN) -v ./test/kubernetes -run 'TestKubeAPIServer|TestManifests'

helm: ## the chart: rendered by helm, checked by a real kube-apiserver, and its pods run as processes; KUBE as above
	@PATH="$(abspath $(KUBE)):$$PATH"; command -v helm >/dev/null && command -v kube-apiserver >/dev/null || { \
		echo "helm and kube-apiserver are not installed. With conda-forge:"; \
		echo "  micromamba create -y -p bin/kube -c conda-forge kubernetes-helm kubernetes-server kubernetes-client"; exit 1; }
	PATH="$(abspath $(KUBE)):$$PATH" $(CAMPAIGN) ./test/kubernetes -run TestChart

crash: ## real processes that are killed, for CRASH seconds
	KVORUM_TIER=full $(GO) test -tags process ./test/crash -count=1 -timeout 0 -v -duration $(CRASH)s

upgrade: ## rolling upgrades from the last release, and rollbacks to it
	$(CAMPAIGN) ./test/crash -run 'TestUpgrade|TestRollback' -v

hostile: ## attacks on real servers, including long ones, with strict limits
	$(CAMPAIGN) ./test/hostile -v

sim: ## simulated clusters with injected faults, one per seed: make sim SEED=1 RUNS=2000
	$(GO) test -tags process ./test/sim -count=1 -timeout 0 -run TestSeeds -v -seed $(SEED) -runs $(RUNS)

world: ## the whole product on virtual time, under bursts of faults: make world SEED=1 RUNS=100
	@mkdir -p bin
	$(CAMPAIGN) -artifacts -outputdir $(CURDIR)/bin ./test/world -run TestSeeds -v -seed $(SEED) -runs $(RUNS)

mutants: ## deliberate bugs, which the general tests must find: make mutants MUTANTS=lease
	$(CAMPAIGN) ./test/mutants -run '^TestMutants$$/($(MUTANTS))' -exhaustive -v

bench: ## comparison with etcd: make bench BENCH='-only put,get'
	$(GO) run ./test/bench $(BENCH)

run: build
	bin/kvorum server

cluster: build ## a cluster of three in one process, for experiments
	bin/kvorum dev --nodes 3
