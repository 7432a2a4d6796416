//go:build process

package clients

import "strings"

// checkCommandBesideService ends a short program without close, while a service with the same machine name tries a candidate. After a crash,
// the machine could not confirm the round that follows the approval.
func checkCommandBesideService(d driver) {
	d.setValue("first")
	d.want("ok", "follow", d.folder(), d.id, "plain", "plain")
	d.awaitReport(current)
	rollout := d.release("good", "--stages 100%:manual --observe 1s")
	rollout.Prints("release approve")

	command := d.another(d.url)
	command.want("ok", "follow", d.folder(), d.id, "plain", "plain")
	command.send("end", "return")
	command.child.Ends(0, "")

	d.admin.Run("release approve " + d.folder())
	rollout.Ends(0, "")
}

// checkEnds requires that a program withdraws its report at a normal end, and only then.
func checkEnds(d driver) {
	for how, isNormal := range map[string]bool{"return": true, "0": d.name != "java", "1": false, "throw": false} { // Java hides the status
		p := d.in(d.t).another(d.url)
		p.setValue("good")
		p.want("ok", "follow", p.folder(), p.id, "plain", "plain")
		p.awaitReport(current)
		p.send("end", how)
		if code := p.child.ExitCode(); (code == 0) != (how == "return" || how == "0") {
			d.t.Errorf("the end %q has the exit code %d", how, code)
		}
		reports := d.admin.Want("GET machines?prefix="+p.folder(), "", 200, "").Body
		if strings.Contains(reports, `"machines":[]`) != isNormal {
			d.t.Errorf("the end %q leaves the reports %s", how, reports)
		}
	}
}
