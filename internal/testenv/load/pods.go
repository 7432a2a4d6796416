package load

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
)

// PutPods writes values like the pods that Kubernetes stores: those of one deployment have most of
// their text in common, and differ in names, ids, addresses and times.
type PutPods struct {
	Keys  Keys
	Value int // bytes, default 15000
	Order Order
}

// deployments are those of the last size, which callers share.
var deployments struct {
	sync.Mutex
	size int
	all  []deployment
}

func (l PutPods) deployments() []deployment {
	size := cmp.Or(l.Value, 15000)
	d := &deployments
	d.Lock()
	defer d.Unlock()
	if d.size != size {
		d.size, d.all = size, podsOf(size)
	}
	return d.all
}

// Mean returns the mean size of the values in bytes.
func (l PutPods) Mean() int {
	sum, all := 0, l.deployments()
	for _, d := range all {
		sum += len(d.text)
	}
	return sum / len(all)
}

// Values returns a function that returns a new value with each call. It is safe for concurrent use.
func (l PutPods) Values() func() []byte {
	all := l.deployments()
	return func() []byte {
		return all[rand.IntN(len(all))].pod(nil, rand.New(rand.NewPCG(rand.Uint64(), 0)))
	}
}

func (l PutPods) Caller(number, of int, random *rand.Rand) Caller {
	put := Put{Keys: l.Keys, Order: l.Order}.Caller(number, of, random).(*putter)
	return &podPutter{put, l.deployments()}
}

type podPutter struct {
	*putter
	deployments []deployment
}

func (p *podPutter) Request(message []byte, turn uint64) (Method, []byte) {
	p.key = p.Keys.append(p.key[:0], p.number(turn))
	p.value = p.deployments[p.random.IntN(len(p.deployments))].pod(p.value, p.random)
	return KVPut, appendPut(message, p.key, p.value)
}

// deployment is the text of its pods. Each hole has another content in each of them.
type deployment struct {
	text  []byte
	holes []hole
}

type hole struct{ from, to int }

// pod returns a pod. It reuses b.
func (d *deployment) pod(b []byte, random *rand.Rand) []byte {
	const digits = "0123456789abcdef"
	b = append(b[:0], d.text...)
	for _, h := range d.holes {
		var bits uint64
		for i := h.from; i < h.to; i++ {
			if (i-h.from)%16 == 0 {
				bits = random.Uint64()
			}
			b[i] = digits[bits&15]
			bits >>= 4
		}
	}
	return b
}

// podsOf returns deployments whose pods have about the given size.
func podsOf(size int) []deployment {
	random := rand.New(rand.NewPCG(1, 2))
	all := make([]deployment, 200)
	for i := range all {
		all[i] = newDeployment(size, random)
	}
	return all
}

var podWords = strings.Fields(`api app auth backend billing cache cart catalog checkout client config consumer core customer
	data database delivery edge email event export feed frontend gateway graph identity import index inventory invoice job kafka
	ledger location login mail media message metrics model monitor network notification offer order partner payment platform
	policy price producer product profile proxy queue rating recommendation redis region registry report review scheduler search
	secret service session shipping stock storage store stream subscription sync task tax token tracking user vault video worker`)

func newDeployment(size int, random *rand.Rand) deployment {
	var d deployment
	word := func() string { return podWords[random.IntN(len(podWords))] }
	name := word() + "-" + word()
	// Each # is replaced by a digit that differs between the pods.
	add := func(format string, a ...any) {
		from := len(d.text)
		d.text = fmt.Appendf(d.text, format, a...)
		for i := from; i < len(d.text); i++ {
			if d.text[i] != '#' {
				continue
			}
			if n := len(d.holes); n > 0 && d.holes[n-1].to == i {
				d.holes[n-1].to++
			} else {
				d.holes = append(d.holes, hole{i, i + 1})
			}
		}
	}
	const uid, container = "########-####-4###-a###-############", "containerd://################################################################"
	add("k8s\x00\n\x09\n\x02v1\x12\x03Pod\x12%s-%08x-#####\x12%s-%08x-\x1a%s\"\x00*%s2\x00", name, random.Uint32(), name, random.Uint32(), word(), uid)
	for range 4 {
		add("Z\x1f\n\x16app.kubernetes.io/%s\x12%s", word(), word())
	}
	add("j\x42\n\nReplicaSet\x1a%s-%08x\"$%08x-7c1e-4b0e-9d5a-%012x*\x07apps/v10\x01", name, random.Uint32(), random.Uint32(), random.Uint64()>>16)
	fields := `{"f:metadata":{"f:generateName":{},"f:labels":{".":{}`
	for range 4 {
		fields += fmt.Sprintf(`,"f:app.kubernetes.io/%s":{}`, word())
	}
	add(`%s},"f:ownerReferences":{".":{},"k:{\"uid\":\"%08x-7c1e-4b0e-9d5a-%012x\"}":{}}},"f:spec":{"f:containers":{`, fields, random.Uint32(), random.Uint64()>>16)
	for n := 0; len(d.text) < size*9/10; n++ {
		part := fmt.Sprint(word(), "-", n)
		var env []string
		for range 6 + random.IntN(12) {
			env = append(env, strings.ToUpper(word()+"_"+word()+"_"+word()))
		}
		add(`"k:{\"name\":\"%s\"}":{".":{},"f:env":{".":{}`, part)
		for _, e := range env {
			add(`,"k:{\"name\":\"%s\"}":{".":{},"f:name":{},"f:value":{}}`, e)
		}
		add(`},"f:image":{},"f:imagePullPolicy":{},"f:livenessProbe":{".":{},"f:failureThreshold":{},"f:httpGet":{".":{},"f:path":{},"f:port":{},"f:scheme":{}}},"f:resources":{".":{},"f:limits":{".":{},"f:memory":{}}}},`)
		add("\x12\xd6\x05\n%s\x12%s.example.com/%s/%s:v%d.%d.%d\"\x00*\x00", part, word(), word(), word(), random.IntN(5), random.IntN(40), random.IntN(20))
		for _, e := range env {
			add(":\x2a\n\x1c%s\x12%s-%s.%s.svc.cluster.local:%d", e, word(), word(), word(), 1000+random.IntN(9000))
		}
		add("J\x48\n\x15kube-api-access-#####\x10\x01\x1a-/var/run/secrets/kubernetes.io/serviceaccount\"\x002\x00")
		add("\x1a\x0c\n\x0a\x08\xa0\x9a\xf1\xbb\x06\x10\x00 \x01(\x002\x30docker.io/%s/%s@sha256:%016x%016x:%s@\x01J\x00", word(), name, random.Uint64(), random.Uint64(), container)
	}
	add("\x10.###.##.###\x1a10.##.###.##B\x0910.##.##.#ip-10-##-###-##.eu-central-1.compute.internal")
	for _, condition := range []string{"PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"} {
		add("\x12#\n%s\x12\x04True\x1a\x00\"\x08\x08####\x10\x00*\x002\x00", condition)
	}
	return d
}
