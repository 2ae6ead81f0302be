"""Reports: results as text, HTML, images, Markdown, JUnit XML, annotations and regression tests.

`text` formats the results of a run for the terminal, `page` is the HTML report of a run, and `campaign` has the reports
of campaigns and of the gate. `bug` writes bug reports, `regression` writes regression tests, and `web` is `splitbrain
serve`. `diagram` explains a shrunk run. All of them treat the files of a run as untrusted.
"""
