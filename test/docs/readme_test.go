package docs

import (
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// releaseTitle is the section of the README that runs commands in the background.
const releaseTitle = "Stop a bad change at the first machine"

// TestReadme_ExamplesRun runs the README's other examples with no other program than a shell. TestCommands_Run repeats
// them with the real curl.
func TestReadme_ExamplesRun(t *testing.T) {
	r := newReader(t, "sh")
	r.addExampleData(t)
	ran := 0
	_, examples := cutSection(t, read(t, "../../README.md"), releaseTitle)
	for _, c := range commands(examples) {
		switch {
		case slices.ContainsFunc(notRun, func(n omission) bool { return strings.HasPrefix(c, n.begin) }):
			continue
		case strings.HasPrefix(c, "curl "):
			sendLikeCurl(t, r.here.Replace(c))
		default:
			r.run(t, c)
		}
		ran++
	}
	if ran < 10 {
		t.Errorf("ran only %d commands", ran)
	}
}

// sendLikeCurl sends the request of a curl command with the options -X and -d, which must succeed.
func sendLikeCurl(t *testing.T, command string) {
	t.Helper()
	if address := foreignAddress(command); address != "" {
		t.Fatalf("%s: %s does not belong to the test", command, address)
	}
	method, address, form := http.MethodGet, "", []string{}
	for words := strings.Fields(command)[1:]; len(words) > 0; words = words[1:] {
		switch word := strings.Trim(words[0], `"`); {
		case strings.HasPrefix(word, "-X"):
			method = word[2:]
		case word == "-d":
			words = words[1:]
			form = append(form, words[0])
		case strings.HasPrefix(word, "-"):
			t.Fatalf("%s: this test does not support the option %s", command, word)
		default:
			address = word
		}
	}
	request, err := http.NewRequestWithContext(t.Context(), method, "http://"+address, strings.NewReader(strings.Join(form, "&")))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); err != nil || response.StatusCode != http.StatusOK || len(body) == 0 {
		t.Errorf("%s: %s %q (%v)", command, response.Status, body, err)
	}
}

func TestReadme_TranslationHasTheSameCommands(t *testing.T) {
	code := func(name string) string {
		all := regexp.MustCompile("(?s)```.*?```|`(?:CGO_ENABLED|make)[^`]*`").FindAllString(read(t, "../../"+name), -1)
		return regexp.MustCompile(` +# .*`).ReplaceAllString(strings.Join(all, "\n"), "")
	}
	if english, chinese := code("README.md"), code("README.zh-CN.md"); english == "" || chinese != english {
		t.Errorf("README.zh-CN.md has\n%s\nand README.md has\n%s", chinese, english)
	}
}

func TestReadme_TranslationHasTheSameLinks(t *testing.T) {
	links := func(name string) []string {
		return regexp.MustCompile(`\(docs/[^)]*\)`).FindAllString(read(t, "../../"+name), -1)
	}
	english, chinese := links("README.md"), links("README.zh-CN.md")
	if len(english) == 0 || !slices.Equal(english, chinese) {
		t.Errorf("README.zh-CN.md links to\n%s\nand README.md to\n%s", chinese, english)
	}
}

func TestReadme_TranslationHasTheSameFigures(t *testing.T) {
	numbers := func(name string) []string {
		return slices.Sorted(slices.Values(regexp.MustCompile(`\d+(?:[.,]\d+)*`).FindAllString(read(t, "../../"+name), -1)))
	}
	english, chinese := numbers("README.md"), numbers("README.zh-CN.md")
	if len(english) == 0 || !slices.Equal(english, chinese) {
		t.Errorf("README.zh-CN.md has the numbers\n%s\nand README.md\n%s", chinese, english)
	}
}
