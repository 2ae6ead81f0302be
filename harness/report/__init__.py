"""Reports: results as text, HTML, images, Markdown, JUnit XML, annotations and regression tests."""
