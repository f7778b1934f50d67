// Keep links and commands right if the results were moved, or a page is opened through `latest`.
{
  // Return the address of the page's directory, without a `latest` link, whose target changes.
  const findDirectory = () => {
    const here = new URL(".", location.href), saved = document.body.dataset.savedAs;
    const [parent, name] = here.pathname.split("/").slice(-3);
    if (!saved || name !== "latest") return here;
    const isPlanDirectory = decodeURIComponent(parent) === decodeURIComponent(saved.split("/")[0]);
    return new URL(`${isPlanDirectory ? "../.." : ".."}/${saved}/`, here);
  };
  const quote = (word) => /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'"'"'`)}'`;

  const directory = findDirectory();
  if (!location.href.startsWith(directory.href)) {
    for (const link of document.querySelectorAll('a[href^="../"]')) {
      link.href = new URL(link.getAttribute("href"), directory).href;
    }
    for (const image of document.querySelectorAll('img[src^="../"]')) {
      image.src = new URL(image.getAttribute("src"), directory).href;
    }
  }
  const isPosixPath = location.protocol === "file:" && !location.host && !/^\/\w:/.test(location.pathname);
  for (const word of isPosixPath ? document.querySelectorAll("[data-directory]") : []) {
    word.textContent = quote(decodeURIComponent(new URL(word.dataset.directory, directory).pathname.slice(0, -1)));
  }
}
