package child

import (
	"strings"
	"text/template"
)

// CheckCommand returns the text of a check command, with {{.src}} replaced by the path to check.
func CheckCommand(text, src string) (string, error) {
	parsed, err := template.New("check command").Option("missingkey=error").Parse(text)
	if err != nil {
		return "", err
	}
	var out strings.Builder
	err = parsed.Execute(&out, map[string]string{"src": src})
	return out.String(), err
}
