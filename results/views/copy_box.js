// The button stays hidden where scripts cannot run. The clipboard API would need HTTPS, which `serve` may lack.
{
  const box = document.currentScript.parentElement, button = box.querySelector("button");
  button.hidden = false;
  button.onclick = () => {
    box.open = true;
    getSelection().selectAllChildren(box.querySelector("pre"));
    if (document.execCommand("copy")) button.textContent = "Copied";
  };
}
