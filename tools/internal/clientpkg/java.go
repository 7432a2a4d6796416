package clientpkg

import (
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
)

// ErrNoJDK means that the client for Java cannot be compiled on this machine.
var ErrNoJDK = errors.New("the jar needs javac from JDK 17 or later")

const manifestName = "META-INF/MANIFEST.MF" // the first file of a jar

var pomVersion = regexp.MustCompile(`(?m)^(  <version>)[^<]*(</version>)`)

// buildJava returns a jar, its POM, and a jar with the sources, in which editors find the Javadoc.
func buildJava(dir, version string) (files, error) {
	project, err := readNamed(dir, "pom.xml", "LICENSE")
	if err != nil {
		return nil, err
	}
	var pom struct {
		Group    string `xml:"groupId"`
		Artifact string `xml:"artifactId"`
		Release  string `xml:"properties>maven.compiler.release"`
	}
	if err := errors.Join(project.setVersion("pom.xml", pomVersion, version), xml.Unmarshal(project["pom.xml"], &pom)); err != nil {
		return nil, err
	}
	root := filepath.Join(dir, "src", "main", "java")
	sources, err := readFiles(root, "*.java")
	if err != nil {
		return nil, err
	}
	classes, err := compile(root, sources.names(), pom.Release)
	if err != nil {
		return nil, err
	}

	for _, jar := range []files{classes, sources} {
		jar[manifestName], jar["META-INF/LICENSE"] = []byte("Manifest-Version: 1.0\r\n\r\n"), project["LICENSE"]
	}
	maven := "META-INF/maven/" + pom.Group + "/" + pom.Artifact + "/"
	classes[maven+"pom.xml"] = project["pom.xml"]
	classes[maven+"pom.properties"] = fmt.Appendf(nil, "artifactId=%s\ngroupId=%s\nversion=%s\n", pom.Artifact, pom.Group, version)
	classesJar, errClasses := classes.zip(manifestName)
	sourcesJar, errSources := sources.zip(manifestName)
	name := pom.Artifact + "-" + version
	return files{name + ".jar": classesJar, name + "-sources.jar": sourcesJar, name + ".pom": project["pom.xml"]}, errors.Join(errClasses, errSources)
}

// compile returns the classes of some sources below a folder, for a release of Java.
func compile(root string, sources []string, release string) (files, error) {
	out, err := os.MkdirTemp("", "kvorum-classes-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(out)
	javac := func(args ...string) ([]byte, error) {
		cmd := exec.Command("javac", append([]string{"-J-XX:TieredStopAtLevel=1", "--release", release}, args...)...)
		cmd.Dir = root
		return cmd.CombinedOutput()
	}
	if log, err := javac(append([]string{"-g", "-parameters", "-encoding", "UTF-8", "-d", out}, sources...)...); err != nil {
		if _, err := javac("-version"); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrNoJDK, err)
		}
		return nil, fmt.Errorf("javac: %w\n%s", err, log)
	}
	return readFiles(out, "*.class")
}
